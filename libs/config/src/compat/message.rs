//! What a message of the analysis tells of itself, which has only its text.

use crate::{
    analysis::Message,
    resource::guard::consequence::{CLUSTER, CONSENT, EGRESS, REQUESTS, TLS, UNKNOWN_HOSTS, WORKLOADS},
};

#[doc(hidden)]
impl Message {
    /// Returns true if it is about a guard that cannot be used, in whose place proxies deny requests.
    #[must_use]
    pub fn is_denial(&self) -> bool {
        [REQUESTS, WORKLOADS, CLUSTER, EGRESS, UNKNOWN_HOSTS, TLS, CONSENT].iter().any(|end| self.reason.ends_with(end))
    }
}
