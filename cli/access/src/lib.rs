//! Finds and reaches the parts of a running mesh, on this machine or on Kubernetes, for all commands.
//!
//! | module | content |
//! | --- | --- |
//! | [`target`] | connects to control planes, federation members and proxies |
//! | [`json`] | reads fields of Kubernetes objects |
//! | [`pods`] | the state, the node and the sidecar of a pod |
//! | [`injection`] | the settings with which the mesh injects sidecars |
//! | [`node_agents`] | the node agents, and the pods that wait for them |
//! | [`ambient`] | ambient pods, and the node proxies that serve them |
//! | [`stored_workloads`] | the health of exposed servers and forwarded ports |

pub mod ambient;
pub mod injection;
pub mod json;
pub mod node_agents;
pub mod pods;
pub mod stored_workloads;
pub mod target;
