//! Installs, upgrades and removes the mesh on Kubernetes, without Helm.
//!
//! | module | content |
//! | --- | --- |
//! | [`install`], `upgrade`, [`uninstall`] | the commands of these names |
//! | [`manifests`] | the objects of the Helm chart, in the order in which they are applied |
//! | [`release`] | the installed release, and what may replace it |
//! | `requested` | pure: the release that options and files of values ask for |
//! | `image` | pure: the reference of an image as values of the chart |
//! | [`render`] | pure: the objects for given names and settings |
//! | `crds` | pure: which CRDs are left alone |
//! | `obstacles` | changes that the API server refuses, and how they are applied anyway |
//! | `member` | the volume and the pod of the federation member, which its StatefulSet does not change |
//! | [`cluster`] | reads and applies objects |
//! | [`istio_namespace`] | the gateways' objects in Istio's namespaces |
//! | `coexistence` | refuses Istio's names while istio-cni runs |
//! | `gated_pods` | the pods that depend on the node agent when it is removed |
//! | [`ambient_removal`] | takes all pods out of ambient mode, and ends the node proxies |
//! | [`dns_zone`] | removes the mesh's block from the configuration of CoreDNS |
//! | [`cloud`] | pure: the cloud of a cluster, and the exposure that its load balancers support |
//! | [`istio_objects`] | the objects whose reach has changed, and those of unsupported kinds |
//! | [`denials`] | the guards for which an upgrade would deny running traffic |
//! | `promise_changes` | the services whose constraints or `singleActive` an upgrade changes |
//! | [`ownership`] | pure: whether the mesh created an object |
//! | [`rollout`] | pure: why a workload is not ready |
//! | [`progress`] | prints each step |
//! | `compat` | released forms that Isthmus no longer uses |

pub mod ambient_removal;
pub mod cloud;
pub mod cluster;
mod coexistence;
mod compat;
mod crds;
pub mod denials;
pub mod dns_zone;
mod gated_pods;
mod image;
pub mod install;
#[doc(hidden)]
pub mod internal;
pub mod istio_namespace;
pub mod istio_objects;
pub mod manifests;
mod member;
mod obstacles;
pub mod ownership;
pub mod progress;
mod promise_changes;
pub mod release;
pub mod render;
mod requested;
pub mod rollout;
pub mod uninstall;
mod upgrade;

#[cfg(test)]
mod tests {
    mod compat;
}
