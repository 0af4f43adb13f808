//! The CNI plugin. The container runtime calls it while it makes a sandbox, so the rules are active before any container
//! of the pod starts, also one that another webhook has put before the gate.
//!
//! The runtime calls it for every pod of the node, and a plugin that fails keeps all of them from starting. So it needs
//! neither the API server nor a running agent: a pod that it does not capture waits at its gate. It fails only a *held* pod,
//! which is ambient and has no gate.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`plugin`] | what the runtime runs |
//! | `delegation` | runs the node's other plugins, where the plugin cannot be chained to them |
//! | `request`, `server` | the plugin's message to the agent; the agent's socket |
//! | `installer` | keeps the plugin installed while it is wanted and works |
//! | `directories`, `trial` | finds the directories of the runtime; runs the plugin as the runtime would |
//! | `program`, `conflist` | copies the program to the node; edits the node's CNI configuration |

mod conflist;
mod delegation;
mod directories;
mod installer;
pub mod plugin;
mod program;
mod request;
pub(crate) mod server;
mod trial;

pub(crate) use self::installer::Installer;

/// The name of the plugin: of its file, and of its `type` in the configuration.
const NAME: &str = "isthmus-cni";
/// Its name where it wraps the node's other plugins. CRI-O deletes a sandbox with the configuration that made it. After a
/// rollback, [`NAME`] is the plugin of release 0.4, which would not run the others, so the pod's address would stay taken.
const WRAPPER_NAME: &str = "isthmus-cni-wrapper";
/// The versions of the specification that have chains of plugins.
const VERSIONS: [&str; 5] = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
