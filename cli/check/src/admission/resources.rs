//! Pure: holds the resources of a sidecar against the ResourceQuotas and LimitRanges of a namespace. The capture container
//! has the same resources, and adds nothing to a pod's sum because it ends first.

use isthmus_inject::quantity::Quantity;
use k8s_openapi::{
    api::core::v1::{Container, LimitRange, LimitRangeItem, ResourceQuota, ResourceQuotaSpec},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};

use crate::{
    finding::Finding,
    objects::{list, quantity, text},
};

const RESOURCES: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
/// The scopes of a quota that cover every long-running pod with a sidecar.
const GENERAL_SCOPES: [&str; 2] = ["NotTerminating", "NotBestEffort"];
const BILLION: i128 = 1_000_000_000;

/// The quotas and LimitRanges of one namespace.
pub struct Limits {
    pub quotas: Vec<ResourceQuota>,
    pub ranges: Vec<LimitRange>,
}

/// A resource that a quota counts.
struct Counted<'a> {
    quota: &'a ResourceQuota,
    /// Its key in the quota, such as `limits.cpu`.
    key: &'a str,
    /// `requests` or `limits`.
    section: &'a str,
    resource: &'a str,
}

fn subject(kind: &str, namespace: &str, metadata: &ObjectMeta) -> String {
    format!("{kind} {namespace}/{}", text(&metadata.name))
}

impl Limits {
    /// Returns the sidecar's amount of a resource, or the default that it gets from Kubernetes.
    fn amount(&self, sidecar: &Container, section: &str, resource: &str) -> Option<Quantity> {
        let own = sidecar.resources.as_ref();
        let limit = own.and_then(|own| quantity(&own.limits, resource));
        let request = own.and_then(|own| quantity(&own.requests, resource));
        let items = self.ranges.iter().flat_map(|range| &range.spec).flat_map(|spec| &spec.limits);
        let mut items = items.filter(|item| item.type_ == "Container");
        match section {
            "limits" => limit.or_else(|| items.find_map(|item| quantity(&item.default, resource))),
            _ => request.or(limit).or_else(|| items.find_map(|item| quantity(&item.default_request, resource))),
        }
    }

    /// Returns what the quotas count. Quotas for some pods only, such as those of a priority class, are left out.
    fn counted(&self) -> Vec<Counted<'_>> {
        let is_general = |spec: &&ResourceQuotaSpec| {
            spec.scope_selector.is_none()
                && list(&spec.scopes).iter().all(|scope| GENERAL_SCOPES.contains(&scope.as_str()))
        };
        let mut counted = vec![];
        for quota in &self.quotas {
            for (key, _) in quota.spec.iter().filter(is_general).flat_map(|spec| &spec.hard).flatten() {
                let (section, resource) = key.split_once('.').unwrap_or(("requests", key));
                if ["requests", "limits"].contains(&section) && RESOURCES.contains(&resource) {
                    counted.push(Counted { quota, key, section, resource });
                }
            }
        }
        counted
    }

    /// Returns the rules by which every pod with this sidecar is refused.
    pub fn violations(&self, namespace: &str, sidecar: &Container) -> Vec<Finding> {
        let mut findings = vec![];
        for Counted { quota, key, section, resource } in self.counted() {
            // Of ephemeral storage a quota counts what containers name, but does not require that they name it.
            if resource != "ephemeral-storage" && self.amount(sidecar, section, resource).is_none() {
                let message = format!("it refuses pods with a sidecar, because the sidecar has no {key}");
                let remedy =
                    format!("set injection.resources.{section}.{resource}, or add a default with a LimitRange");
                findings
                    .push(Finding::error(subject("ResourceQuota", namespace, &quota.metadata), message).remedy(remedy));
            }
        }
        for range in &self.ranges {
            for item in range.spec.iter().flat_map(|spec| &spec.limits) {
                for resource in RESOURCES {
                    let Some((problem, section)) = self.range_violation(item, sidecar, resource) else { continue };
                    let message = format!("it refuses pods with a sidecar, because the sidecar's {resource} {problem}");
                    let remedy = format!("change injection.resources.{section}.{resource}, or the LimitRange");
                    findings.push(
                        Finding::error(subject("LimitRange", namespace, &range.metadata), message).remedy(remedy),
                    );
                }
            }
        }
        findings
    }

    /// Returns how the sidecar violates one item of a LimitRange, and whether its `requests` or `limits` have to change.
    fn range_violation(
        &self,
        item: &LimitRangeItem,
        sidecar: &Container,
        resource: &str,
    ) -> Option<(String, &'static str)> {
        let bound = |amounts| quantity(amounts, resource);
        let limit = self.amount(sidecar, "limits", resource);
        if item.type_ == "Pod" {
            let limit = limit?;
            let max = bound(&item.max).filter(|max| limit >= *max)?;
            return Some((format!("limit {limit} leaves nothing of the pod's maximum {max}"), "limits"));
        }
        let request = self.amount(sidecar, "requests", resource).filter(|_| item.type_ == "Container")?;
        if let Some(min) = bound(&item.min).filter(|min| request < *min) {
            return Some((format!("request {request} is below the minimum {min}"), "requests"));
        }
        let ratio = bound(&item.max_limit_request_ratio);
        let Some(limit) = limit else {
            return ratio.map(|ratio| (format!("has no limit, which the maximal ratio {ratio} needs"), "limits"));
        };
        if let Some(max) = bound(&item.max).filter(|max| limit > *max) {
            return Some((format!("limit {limit} is above the maximum {max}"), "limits"));
        }
        if request > limit && bound(&item.default).is_some() {
            return Some((format!("request {request} is above the default limit {limit}"), "limits"));
        }
        let allowed = |ratio: &Quantity| request.billionths().saturating_mul(ratio.billionths()) / BILLION;
        let ratio = ratio.filter(|ratio| limit.billionths() > allowed(ratio))?;
        Some((format!("limit {limit} is more than {ratio} times its request {request}"), "limits"))
    }

    /// Returns the quotas without room for the sidecars of `waiting` pods, which have none yet, or for one more sidecar.
    pub fn shortages(&self, namespace: &str, sidecar: &Container, waiting: usize) -> Vec<Finding> {
        let shortage = |Counted { quota, key, section, resource }: Counted<'_>| {
            let amount = self.amount(sidecar, section, resource)?;
            let hard = quantity(&quota.spec.as_ref()?.hard, key)?;
            let used =
                quota.status.as_ref().and_then(|status| quantity(&status.used, key)).or_else(|| "0".parse().ok())?;
            let needed = amount.billionths().saturating_mul(i128::try_from(waiting.max(1)).ok()?);
            if needed.saturating_add(used.billionths()) <= hard.billionths() {
                return None;
            }
            let sidecars = match waiting {
                0 | 1 => "another sidecar".to_owned(),
                count => format!("the sidecars of {count} pods that have none yet"),
            };
            let subject = subject("ResourceQuota", namespace, &quota.metadata);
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
    use serde_json::{Value, json};

    use super::*;
    use crate::{finding::Severity, objects::read};

    fn sidecar() -> Container {
        read(
            &json!({ "resources": { "requests": { "cpu": "50m", "memory": "64Mi" }, "limits": { "memory": "512Mi" } } }),
        )
    }

    fn violations(quota: Value, range: Value) -> Vec<String> {
        let range = json!({ "spec": { "limits": [range] } });
        let limits = Limits { quotas: vec![read(&json!({ "spec": quota }))], ranges: vec![read(&range)] };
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
            let found = Limits { quotas: vec![read(&quota)], ranges: vec![] }.shortages("a", &sidecar(), waiting);
            found.iter().map(|finding| finding.severity).collect()
        };
        assert_eq!(severities("2Gi", "1Gi", 2), []);
        assert_eq!(severities("2Gi", "1Gi", 3), [Severity::Warning]);
        assert_eq!(severities("2Gi", "1600Mi", 0), [Severity::Warning]);
        assert_eq!(severities("256Mi", "0", 0), [Severity::Error]);
    }
}
