//! For the CLI, which works like kubectl: with the contexts of a kubeconfig, on objects of any kind.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`kubeconfig`] | connects through a context of the kubeconfig |
//! | [`mod@reference`] | refers to an object of any kind |
//! | [`dynamic`] | applies, reads, lists and deletes objects as JSON documents |
//! | [`port_forward`] | forwards a local port to a pod |
//! | [`service_proxy`] | sends a request to a Service through the API server |

pub mod dynamic;
pub mod kubeconfig;
pub mod port_forward;
pub mod reference;
pub mod service_proxy;
