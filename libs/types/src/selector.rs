//! Selectors: for labels as in Kubernetes (`metav1.LabelSelector`), and for cluster properties as in KEP-5939, which
//! adds `matchProperties` and `@SameAsImporter@`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A value for `In`, `NotIn` and `matchProperties`: the property's value in the importing cluster. If that cluster does
/// not have the property, nothing is selected.
pub const SAME_AS_IMPORTER: &str = "@SameAsImporter@";
/// The property with the cluster's name (KEP-2149). Every cluster has it.
pub const CLUSTER_PROPERTY: &str = "cluster.clusterset.k8s.io";
/// The property with the cluster's region (KEP-5939). Every cluster with a region has it.
pub const REGION_PROPERTY: &str = "region.topology.k8s.io";
/// The property with the Isthmus release of the control plane, such as `1.2.3`.
pub const RELEASE_PROPERTY: &str = "release.isthmus.dev";
/// The property with the commit from which the control plane was built. Releases before 0.3.0 do not publish it.
pub const COMMIT_PROPERTY: &str = "commit.isthmus.dev";
/// The release of this build.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The operator of a requirement (`metav1.LabelSelectorOperator`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operator {
    /// The value is in the list.
    In,
    /// The value is missing or not in the list.
    NotIn,
    /// The key has a value.
    Exists,
    /// The key has no value.
    DoesNotExist,
}

/// A requirement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Requirement {
    /// The key of the label or property.
    pub key: String,
    /// The operator.
    pub operator: Operator,
    /// The list of values, for `In` and `NotIn` only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<String>,
}

/// A selector for labels. All requirements must match. An empty one selects everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct LabelSelector {
    /// The required values by key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub match_labels: BTreeMap<String, String>,
    /// Further requirements.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub match_expressions: Vec<Requirement>,
}

/// A selector for cluster properties. All requirements must match. An empty one is invalid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct PropertySelector {
    /// The required values by key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub match_properties: BTreeMap<String, String>,
    /// Further requirements.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub match_expressions: Vec<Requirement>,
}

type Values = BTreeMap<String, String>;

impl LabelSelector {
    /// Returns true if it selects these labels.
    #[must_use]
    pub fn selects(&self, labels: &Values) -> bool {
        matches_all(&self.match_labels, &self.match_expressions, labels, None)
    }

    /// Returns the first error as (field, reason).
    #[must_use]
    pub fn validation_error(&self) -> Option<(String, String)> {
        expressions_error(&self.match_expressions)
    }
}

impl PropertySelector {
    /// Returns true if it selects a cluster with these properties for an importing cluster with `importer`.
    #[must_use]
    pub fn selects(&self, properties: &Values, importer: &Values) -> bool {
        matches_all(&self.match_properties, &self.match_expressions, properties, Some(importer))
    }

    /// Returns the first error as (field, reason).
    #[must_use]
    pub fn validation_error(&self) -> Option<(String, String)> {
        if self.match_properties.is_empty() && self.match_expressions.is_empty() {
            return Some((String::new(), "an empty propertySelector is invalid (KEP-5939); leave it out".into()));
        }
        expressions_error(&self.match_expressions)
    }
}

fn expressions_error(expressions: &[Requirement]) -> Option<(String, String)> {
    expressions.iter().enumerate().find_map(|(index, requirement)| {
        let with_values = matches!(requirement.operator, Operator::In | Operator::NotIn);
        let reason = match (with_values, requirement.values.is_empty()) {
            (true, true) => "In and NotIn need values",
            (false, false) => "Exists and DoesNotExist have no values",
            _ => return None,
        };
        Some((format!("matchExpressions[{index}].values"), reason.into()))
    })
}

fn matches_all(equal: &Values, expressions: &[Requirement], attributes: &Values, importer: Option<&Values>) -> bool {
    let equal =
        equal.iter().all(|(key, value)| is_in(key, std::slice::from_ref(value), attributes, importer) == Some(true));
    equal && expressions.iter().all(|requirement| matches_requirement(requirement, attributes, importer))
}

fn matches_requirement(requirement: &Requirement, attributes: &Values, importer: Option<&Values>) -> bool {
    let Requirement { key, operator, values } = requirement;
    match operator {
        Operator::In => is_in(key, values, attributes, importer) == Some(true),
        Operator::NotIn => is_in(key, values, attributes, importer) == Some(false),
        Operator::Exists => attributes.contains_key(key),
        Operator::DoesNotExist => !attributes.contains_key(key),
    }
}

/// Returns true if the key's value is in the list. `None` if the list refers to a value that the importing cluster does
/// not have.
fn is_in(key: &str, values: &[String], attributes: &Values, importer: Option<&Values>) -> Option<bool> {
    let actual = attributes.get(key);
    let mut found = false;
    for value in values {
        let expected = match importer {
            Some(importer) if value == SAME_AS_IMPORTER => importer.get(key)?,
            _ => value,
        };
        found |= actual == Some(expected);
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(pairs: &[(&str, &str)]) -> Values {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn requirement(key: &str, operator: Operator, list: &[&str]) -> Requirement {
        Requirement { key: key.into(), operator, values: list.iter().map(ToString::to_string).collect() }
    }

    #[test]
    fn same_as_importer_is_the_importing_clusters_value_and_selects_nothing_without_one() {
        let same =
            PropertySelector { match_properties: values(&[("continent", SAME_AS_IMPORTER)]), ..Default::default() };
        let eu = values(&[("continent", "eu")]);
        let us = values(&[("continent", "us")]);
        assert!(same.selects(&eu, &eu) && !same.selects(&us, &eu));
        assert!(!same.selects(&eu, &Values::new()));
        let other = PropertySelector {
            match_expressions: vec![requirement("continent", Operator::NotIn, &[SAME_AS_IMPORTER])],
            ..Default::default()
        };
        assert!(other.selects(&us, &eu) && !other.selects(&eu, &eu));
        assert!(other.selects(&Values::new(), &eu), "a missing value is another value");
        assert!(!other.selects(&us, &Values::new()), "an importing cluster without the property selects nothing");
    }

    #[test]
    fn all_requirements_of_a_label_selector_must_match() {
        let selector = LabelSelector {
            match_labels: values(&[("app", "a")]),
            match_expressions: vec![
                requirement("tier", Operator::In, &["web", "api"]),
                requirement("old", Operator::DoesNotExist, &[]),
            ],
        };
        assert!(selector.selects(&values(&[("app", "a"), ("tier", "api")])));
        for bad in [&[("app", "a")][..], &[("tier", "web")], &[("app", "a"), ("tier", "web"), ("old", "1")]] {
            assert!(!selector.selects(&values(bad)), "{bad:?}");
        }
        assert!(LabelSelector::default().selects(&Values::new()));
    }

    #[test]
    fn an_invalid_selector_is_reported_with_its_field() {
        assert!(PropertySelector::default().validation_error().is_some());
        let wrong = LabelSelector {
            match_expressions: vec![requirement("a", Operator::In, &[]), requirement("b", Operator::Exists, &["x"])],
            ..Default::default()
        };
        assert_eq!(wrong.validation_error().map(|(field, _)| field).as_deref(), Some("matchExpressions[0].values"));
    }
}
