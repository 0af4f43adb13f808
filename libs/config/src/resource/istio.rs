//! Istio's networking and security APIs. Their versions `v1`, `v1beta1` and `v1alpha3` have the same fields.

pub mod authorization_policy;
pub mod destination_rule;
pub mod envoy_filter;
pub mod gateway;
pub mod metadata_keys;
pub mod peer_authentication;
pub mod policy_target;
pub mod request_authentication;
pub(crate) mod script;
pub(crate) mod script_limits;
pub mod security;
pub mod service_entry;
pub mod sidecar;
pub mod traffic_extension;
pub mod virtual_service;
pub mod waypoint;
pub mod workload_entry;

use std::time::Duration;

use isthmus_mesh::duration;
use serde::{Deserializer, de::Error};

pub use self::{destination_rule::*, virtual_service::*};

/// Reads a duration of at least 1 ms. API servers check this with Istio's schema, and nobody does for files of hosts.
fn at_least_1ms<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let parsed = duration::optional(deserializer)?;
    if parsed.is_some_and(|duration| duration < Duration::from_millis(1)) {
        return Err(D::Error::custom("must be a valid duration of at least 1ms, written as 1.5s"));
    }
    Ok(parsed)
}

#[cfg(test)]
mod tests {
    use crate::resource::{ObjectError, parse_documents};

    /// Returns the error for an object of this kind with one duration in its `spec`.
    fn error(kind: &str, spec: &str, duration: &str) -> Option<ObjectError> {
        let spec = spec.replace("TIME", duration);
        let text = format!(
            "apiVersion: networking.istio.io/v1\nkind: {kind}\nmetadata: {{name: a, namespace: n}}\nspec: {spec}\n"
        );
        parse_documents("a.yaml", &text).remove(0).err().map(|mut errors| errors.remove(0))
    }

    #[test]
    fn durations_below_1ms_are_refused_with_the_reason_that_an_api_server_gives() {
        let (route, rule) = ("VirtualService", "DestinationRule");
        for (kind, spec, field) in [
            (route, "{hosts: [a], http: [{timeout: TIME}]}", "spec.http[0].timeout"),
            (route, "{hosts: [a], http: [{retries: {perTryTimeout: TIME}}]}", "spec.http[0].retries.perTryTimeout"),
            (
                rule,
                "{host: a, trafficPolicy: {connectionPool: {tcp: {connectTimeout: TIME}}}}",
                "spec.trafficPolicy.connectionPool.tcp.connectTimeout",
            ),
            (
                rule,
                "{host: a, trafficPolicy: {outlierDetection: {baseEjectionTime: TIME}}}",
                "spec.trafficPolicy.outlierDetection.baseEjectionTime",
            ),
        ] {
            for short in ["0s", "0ms", "999us"] {
                let error = error(kind, spec, short).unwrap();
                let reason = "must be a valid duration of at least 1ms, written as 1.5s";
                assert_eq!((error.field.as_str(), error.reason.as_str()), (field, reason), "{short}");
            }
            assert_eq!(error(kind, spec, "1ms"), None);
        }
    }
}
