//! The problems of a RequestAuthentication as text.

use crate::resource::istio::request_authentication::RequestAuthenticationSpec;

#[doc(hidden)]
impl RequestAuthenticationSpec {
    /// Returns the path and the reason of each valid rule that can never have keys.
    #[must_use]
    pub fn warnings(&self) -> Vec<(String, String)> {
        self.key_problems().map(|(field, problem)| (field, problem.warning())).collect()
    }
}
