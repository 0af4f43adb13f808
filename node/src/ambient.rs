//! Ambient pods: the proxy of the node serves them, on sockets that the agent makes in their network namespaces.
//!
//! ```text
//!  feed, /proc, CNI plugin ─┐                  ┌─► jobs: listeners, marker and rules, in the pod's namespace
//!  other generations ───────┼─► service ─► pod ┤
//!  proxy ◄──────► link ─────┘                  └─► messages to the proxy
//!                  └──► supply: the sockets with which the proxy connects
//! ```
//! Every decision follows from the present state, and none from a message that could be lost. So the agent, the proxy and
//! another generation may each end at any moment.
//!
//! | module | purpose |
//! | --- | --- |
//! | `pod` | decides what is due for one sandbox, without I/O or clock |
//! | `generations`, `probes` | decide which generation acts; decide when the node's rules for probes are written |
//! | `service`, `input`, `status` | carries the decisions out; what it is told; what it tells others |
//! | `jobs`, [`listeners`], `marker`, `connections` | the work in a pod's namespace |
//! | `holds` | the pods that must not start without the agent, although they have no gate |
//! | `link`, [`supply`] | the connection to the proxy; the sockets that the proxy asks for |
//! | `handover` | the connections between generations |
//! | `sweep` | deletes all rules after the agent was removed |

mod connections;
mod generations;
pub(crate) mod handover;
mod holds;
pub(crate) mod input;
mod jobs;
pub(crate) mod link;
pub mod listeners;
mod marker;
mod pod;
mod probes;
pub(crate) mod service;
pub(crate) mod status;
pub mod supply;
pub(crate) mod sweep;
