//! The commands for a mesh on Kubernetes.
//!
//! | module | content |
//! | --- | --- |
//! | [`install`] | `isthmus install` and `isthmus upgrade` |
//! | [`uninstall`] | `isthmus uninstall` |
//! | [`status`] | `isthmus status` on Kubernetes |
//! | [`check`] | `isthmus check` |
//! | [`inject`] | `isthmus inject` |
//! | [`migrate`] | `isthmus migrate` |
//! | [`node`] | `isthmus node` |
//! | [`ambient`] | finds ambient pods, and the node proxies that serve them |
//! | [`ambient_removal`] | takes all pods out of ambient mode, and ends the node proxies |
//! | [`dns_zone`] | removes the mesh's block from the configuration of CoreDNS |
//! | [`cloud`] | pure: the cloud of a cluster, and the exposure that its load balancers support |
//! | [`istio_objects`] | the objects whose reach has changed, and those of unsupported kinds |
//! | [`ownership`] | pure: whether the mesh created an object |
//! | [`rollout`] | pure: why a workload is not ready |
//! | [`json`] | reads fields of objects |

pub mod ambient;
pub mod ambient_removal;
pub mod check;
mod cloud;
pub mod dns_zone;
pub mod inject;
pub mod install;
mod istio_objects;
pub mod json;
pub mod migrate;
pub mod node;
mod ownership;
mod rollout;
pub mod status;
pub mod uninstall;
