//! Checks the combinations of fields in a Telemetry object, and its limits.

use std::collections::{BTreeMap, BTreeSet};

use super::{CustomTag, MetricsOverride, TagOperation, TelemetrySpec};
use crate::json_size::json_size;
use crate::telemetry::metrics::Metric;

/// Labels that one object changes, and custom tags of a span.
const MAX_TAGS: usize = 64;
/// Bytes of an object as JSON. All objects of a namespace go to its sidecars in one message.
const MAX_BYTES: usize = 32 << 10;

impl TelemetrySpec {
    /// Returns the wrong fields, each with the reason.
    #[must_use]
    pub fn validation_errors(&self) -> Vec<(String, String)> {
        let mut errors = vec![];
        if json_size(self) > MAX_BYTES {
            errors.push(("spec".into(), format!("it has more than {MAX_BYTES} bytes")));
        }
        let mut labels = BTreeSet::new();
        for (rule, metrics) in self.metrics.iter().enumerate() {
            for (index, change) in metrics.overrides.iter().enumerate() {
                labels.extend(change.tag_overrides.keys());
                let path = |field| format!("spec.metrics[{rule}].overrides[{index}].{field}");
                errors.extend(override_error(change).map(|(field, reason)| (path(field), reason)));
            }
        }
        if labels.len() > MAX_TAGS {
            errors.push(("spec.metrics".into(), format!("it changes more than {MAX_TAGS} labels")));
        }
        for (index, rule) in self.tracing.iter().enumerate() {
            if let Some(Err(reason)) = rule.custom_tags.as_ref().map(CustomTag::validate_all) {
                errors.push((format!("spec.tracing[{index}].customTags"), reason));
            }
        }
        for (index, rule) in self.access_logging.iter().enumerate() {
            if rule.filter.expression.as_ref().is_some_and(|filter| !filter.may_be_condition()) {
                let reason = "it is never true; write a condition such as response.code >= 400";
                errors.push((format!("spec.accessLogging[{index}].filter.expression"), reason.into()));
            }
        }
        errors
    }
}

impl CustomTag {
    /// Checks the number of the tags of a span, and the names in their expressions.
    pub(in crate::telemetry) fn validate_all(tags: &BTreeMap<String, Self>) -> Result<(), String> {
        if tags.len() > MAX_TAGS {
            return Err(format!("the limit is {MAX_TAGS} tags"));
        }
        tags.iter().try_for_each(|(name, tag)| match tag {
            Self::Formatter { value } => value.check_names().map_err(|reason| format!("{name:?}: {reason}")),
            _ => Ok(()),
        })
    }
}

fn override_error(change: &MetricsOverride) -> Option<(String, String)> {
    if let Some(name) = &change.selection.metric {
        if change.selection.custom_metric.is_some() {
            return Some(("match".into(), "it has both metric and customMetric; remove one".into()));
        }
        if change.selection.metrics().next().is_none() {
            let names = Metric::ALL.map(|metric| metric.names().0).join(", ");
            return Some(("match.metric".into(), format!("{name:?} is not one of ALL_METRICS, {names}")));
        }
    }
    change.tag_overrides.iter().find_map(|(name, tag)| {
        let reason = match (tag.operation, &tag.value) {
            _ if !is_label_name(name) => {
                "a label has up to 128 letters, digits and _, starts with a letter, and is not le"
            }
            (TagOperation::Upsert, None) => "UPSERT needs a value",
            (TagOperation::Remove, Some(_)) => "REMOVE takes no value",
            _ => return None,
        };
        Some((format!("tagOverrides.{name}"), reason.into()))
    })
}

fn is_label_name(name: &str) -> bool {
    name.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && name.len() <= 128
        && name != "le"
}
