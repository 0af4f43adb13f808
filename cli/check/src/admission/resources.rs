//! Pure: holds the resources of a sidecar against the ResourceQuotas and LimitRanges of a namespace. The capture container
//! has the same resources, and adds nothing to a pod's sum because it ends first.

use isthmus_access::json::{list_at, text_at};
use isthmus_inject::quantity::Quantity;
use serde_json::Value;

use crate::finding::Finding;

const RESOURCES: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
/// The scopes of a quota that cover every long-running pod with a sidecar.
const GENERAL_SCOPES: [&str; 2] = ["NotTerminating", "NotBestEffort"];
const BILLION: i128 = 1_000_000_000;

/// The quotas and LimitRanges of one namespace.
pub struct Limits<'a> {
    pub quotas: &'a [&'a Value],
    pub ranges: &'a [&'a Value],
}

/// A resource that a quota counts.
struct Counted<'a> {
    quota: &'a Value,
    /// Its key in the quota, such as `limits.cpu`.
    key: &'a str,
    /// `requests` or `limits`.
    section: &'a str,
    resource: &'a str,
}

fn quantity(object: &Value, section: &str, key: &str) -> Option<Quantity> {
    object.pointer(section)?.get(key)?.as_str()?.parse().ok()
}

fn subject(kind: &str, namespace: &str, object: &Value) -> String {
    format!("{kind} {namespace}/{}", text_at(object, "/metadata/name"))
}

impl Limits<'_> {
    /// Returns the sidecar's amount of a resource, or the default that it gets from Kubernetes.
    fn amount(&self, sidecar: &Value, section: &str, resource: &str) -> Option<Quantity> {
        let own = |section: &str| quantity(sidecar, &format!("/resources/{section}"), resource);
        let default = |field: &str| {
            let items = self.ranges.iter().flat_map(|range| list_at(range, "/spec/limits"));
            items.filter(|item| text_at(item, "/type") == "Container").find_map(|item| quantity(item, field, resource))
        };
        match section {
            "limits" => own("limits").or_else(|| default("/default")),
            _ => own("requests").or_else(|| own("limits")).or_else(|| default("/defaultRequest")),
        }
    }

    /// Returns what the quotas count. Quotas for some pods only, such as those of a priority class, are left out.
    fn counted(&self) -> Vec<Counted<'_>> {
        let is_general = |quota: &Value| {
            let is_general_scope = |scope: &Value| GENERAL_SCOPES.contains(&text_at(scope, ""));
            quota.pointer("/spec/scopeSelector").is_none()
                && list_at(quota, "/spec/scopes").iter().all(is_general_scope)
        };
        let mut counted = vec![];
        for quota in self.quotas.iter().filter(|quota| is_general(quota)) {
            for (key, _) in quota.pointer("/spec/hard").and_then(Value::as_object).into_iter().flatten() {
                let (section, resource) = key.split_once('.').unwrap_or(("requests", key));
                if ["requests", "limits"].contains(&section) && RESOURCES.contains(&resource) {
                    counted.push(Counted { quota, key, section, resource });
                }
            }
        }
        counted
    }

    /// Returns the rules by which every pod with this sidecar is refused.
    pub fn violations(&self, namespace: &str, sidecar: &Value) -> Vec<Finding> {
        let mut findings = vec![];
        for Counted { quota, key, section, resource } in self.counted() {
            // Of ephemeral storage a quota counts what containers name, but does not require that they name it.
            if resource != "ephemeral-storage" && self.amount(sidecar, section, resource).is_none() {
                let message = format!("it refuses pods with a sidecar, because the sidecar has no {key}");
                let remedy =
                    format!("set injection.resources.{section}.{resource}, or add a default with a LimitRange");
                findings.push(Finding::error(subject("ResourceQuota", namespace, quota), message).remedy(remedy));
            }
        }
        for range in self.ranges {
            for item in list_at(range, "/spec/limits") {
                for resource in RESOURCES {
                    let Some((problem, section)) = self.range_violation(item, sidecar, resource) else { continue };
                    let message = format!("it refuses pods with a sidecar, because the sidecar's {resource} {problem}");
                    let remedy = format!("change injection.resources.{section}.{resource}, or the LimitRange");
                    findings.push(Finding::error(subject("LimitRange", namespace, range), message).remedy(remedy));
                }
            }
        }
        findings
    }

    /// Returns how the sidecar violates one item of a LimitRange, and whether its `requests` or `limits` have to change.
    fn range_violation(&self, item: &Value, sidecar: &Value, resource: &str) -> Option<(String, &'static str)> {
        let bound = |field: &str| quantity(item, field, resource);
        let limit = self.amount(sidecar, "limits", resource);
        if text_at(item, "/type") == "Pod" {
            let limit = limit?;
            let max = bound("/max").filter(|max| limit >= *max)?;
            return Some((format!("limit {limit} leaves nothing of the pod's maximum {max}"), "limits"));
        }
        let request = self.amount(sidecar, "requests", resource).filter(|_| text_at(item, "/type") == "Container")?;
        if let Some(min) = bound("/min").filter(|min| request < *min) {
            return Some((format!("request {request} is below the minimum {min}"), "requests"));
        }
        let ratio = bound("/maxLimitRequestRatio");
        let Some(limit) = limit else {
            return ratio.map(|ratio| (format!("has no limit, which the maximal ratio {ratio} needs"), "limits"));
        };
        if let Some(max) = bound("/max").filter(|max| limit > *max) {
            return Some((format!("limit {limit} is above the maximum {max}"), "limits"));
        }
        if request > limit && bound("/default").is_some() {
            return Some((format!("request {request} is above the default limit {limit}"), "limits"));
        }
        let allowed = |ratio: &Quantity| request.billionths().saturating_mul(ratio.billionths()) / BILLION;
        let ratio = ratio.filter(|ratio| limit.billionths() > allowed(ratio))?;
        Some((format!("limit {limit} is more than {ratio} times its request {request}"), "limits"))
    }

    /// Returns the quotas without room for the sidecars of `waiting` pods, which have none yet, or for one more sidecar.
    pub fn shortages(&self, namespace: &str, sidecar: &Value, waiting: usize) -> Vec<Finding> {
        let shortage = |Counted { quota, key, section, resource }| {
            let amount = self.amount(sidecar, section, resource)?;
            let hard = quantity(quota, "/spec/hard", key)?;
            let used = quantity(quota, "/status/used", key).or_else(|| "0".parse().ok())?;
            let needed = amount.billionths().saturating_mul(i128::try_from(waiting.max(1)).ok()?);
            if needed.saturating_add(used.billionths()) <= hard.billionths() {
                return None;
            }
            let sidecars = match waiting {
                0 | 1 => "another sidecar".to_owned(),
                count => format!("the sidecars of {count} pods that have none yet"),
            };
            let subject = subject("ResourceQuota", namespace, quota);
            let message =
                format!("{key}: {used} of {hard} is used, so it has no room for {sidecars}, at {amount} each");
            let finding =
                if amount >= hard { Finding::error(subject, message) } else { Finding::warning(subject, message) };
            Some(finding.remedy(format!("raise the quota, or lower injection.resources.{section}.{resource}")))
        };
        self.counted().into_iter().filter_map(shortage).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::finding::Severity;

    fn sidecar() -> Value {
        json!({ "resources": { "requests": { "cpu": "50m", "memory": "64Mi" }, "limits": { "memory": "512Mi" } } })
    }

    fn violations(quota: Value, range: Value) -> Vec<String> {
        let range = json!({ "spec": { "limits": [range] } });
        let limits = Limits { quotas: &[&json!({ "spec": quota })], ranges: &[&range] };
        let text = |finding: Finding| format!("{}; {}", finding.message, finding.remedy.unwrap());
        limits.violations("a", &sidecar()).into_iter().map(text).collect()
    }

    #[test]
    fn a_quota_needs_the_amounts_that_it_counts_unless_a_limit_range_has_defaults() {
        let hard = json!({ "limits.cpu": "16", "cpu": "8", "limits.ephemeral-storage": "1Gi", "count/pods": "5" });
        let found = violations(json!({ "hard": hard }), json!({}));
        assert!(matches!(&found[..], [text] if text.contains("set injection.resources.limits.cpu")), "{found:?}");
        let default = json!({ "type": "Container", "default": { "cpu": "1" } });
        assert!(violations(json!({ "hard": hard }), default).is_empty());
        assert!(violations(json!({ "hard": hard, "scopes": ["Terminating"] }), json!({})).is_empty());
    }

    #[test]
    fn each_bound_of_a_limit_range_is_held_against_the_sidecar() {
        for (kind, field, resource, fits, breaks, words) in [
            ("Container", "min", "cpu", "50m", "0.1", "below the minimum 0.1; change injection.resources.requests.cpu"),
            ("Container", "max", "memory", "512Mi", "256Mi", "limit 512Mi is above the maximum 256Mi"),
            ("Container", "default", "cpu", "50m", "10m", "request 50m is above the default limit 10m"),
            ("Container", "maxLimitRequestRatio", "memory", "8", "4", "more than 4 times its request 64Mi"),
            ("Pod", "max", "memory", "1Gi", "512Mi", "leaves nothing of the pod's maximum"),
        ] {
            let with = |amount: &str| violations(json!({}), json!({ "type": kind, field: { resource: amount } }));
            assert!(with(fits).is_empty(), "{field}");
            assert!(matches!(&with(breaks)[..], [text] if text.contains(words)), "{:?}", with(breaks));
        }
    }

    #[test]
    fn a_quota_needs_room_for_the_sidecars_that_are_still_to_come() {
        let severities = |hard: &str, used: &str, waiting: usize| -> Vec<_> {
            let quota = json!({ "spec": { "hard": { "limits.memory": hard } }, "status": { "used": { "limits.memory": used } } });
            let found = Limits { quotas: &[&quota], ranges: &[] }.shortages("a", &sidecar(), waiting);
            found.iter().map(|finding| finding.severity).collect()
        };
        assert_eq!(severities("2Gi", "1Gi", 2), []);
        assert_eq!(severities("2Gi", "1Gi", 3), [Severity::Warning]);
        assert_eq!(severities("2Gi", "1600Mi", 0), [Severity::Warning]);
        assert_eq!(severities("256Mi", "0", 0), [Severity::Error]);
    }
}
