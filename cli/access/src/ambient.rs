//! What the commands know about ambient pods, which have no sidecar and are served by the proxy of their node.
//!
//! The labels say which pods should be ambient, so the commands find them while control is down. Only the node proxies know
//! which of them serves a pod.
//!
//! | module | content |
//! | --- | --- |
//! | [`membership`] | which pods are ambient, and why others with the label are not |
//! | [`generation`] | the pods of `isthmus-node`, and what their agents and proxies answer |
//! | [`locate`] | the node proxy that serves a pod |

pub mod generation;
pub mod locate;
pub mod membership;
