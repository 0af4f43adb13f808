//! Selects the services that a policy is for.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    name::{SYSTEM_NAMESPACE, ServiceName},
    selector::LabelSelector,
};

/// Selects services by name, label or namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct ServiceSelector {
    /// Names in the policy's namespace. In a policy of `isthmus-system` they have the form `namespace/name`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    /// Selects services by the labels of their Service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<LabelSelector>,
    /// Namespaces. Only policies of `isthmus-system` may have them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
}

impl ServiceSelector {
    pub(super) fn validation_errors(&self, namespace: &str) -> Vec<(String, String)> {
        let mut errors = vec![];
        let selectors = [!self.names.is_empty(), self.selector.is_some(), !self.namespaces.is_empty()];
        if selectors.iter().filter(|is_set| **is_set).count() > 1 {
            errors.push(("spec.services".into(), "use only one of names, selector and namespaces".into()));
        }
        if !self.namespaces.is_empty() && namespace != SYSTEM_NAMESPACE {
            let reason = format!("only policies of {SYSTEM_NAMESPACE} can select other namespaces");
            errors.push(("spec.services.namespaces".into(), reason));
        }
        for (index, name) in self.names.iter().enumerate() {
            if self.parse_name(namespace, name).is_none() {
                let reason = match namespace {
                    SYSTEM_NAMESPACE => format!("{name:?} is not a service; write namespace/name"),
                    _ => format!("{name:?} is not a valid name of a service in {namespace}"),
                };
                errors.push((format!("spec.services.names[{index}]"), reason));
            }
        }
        errors.extend(
            self.selector
                .as_ref()
                .and_then(LabelSelector::validation_error)
                .map(|(field, reason)| (format!("spec.services.selector.{field}"), reason)),
        );
        errors
    }

    fn parse_name(&self, namespace: &str, name: &str) -> Option<ServiceName> {
        let full = name
            .parse::<ServiceName>()
            .ok()
            .filter(|full| namespace == SYSTEM_NAMESPACE || full.namespace() == namespace);
        full.or_else(|| ServiceName::new(namespace, name).ok().filter(|_| namespace != SYSTEM_NAMESPACE))
    }

    /// Returns the services that it selects by name. `None`: it selects in another way.
    #[must_use]
    pub fn named_services(&self, namespace: &str) -> Option<Vec<ServiceName>> {
        let named = self.names.iter().filter_map(|name| self.parse_name(namespace, name));
        (!self.names.is_empty()).then(|| named.collect())
    }

    /// Returns how specifically it selects a service: 3 by name, 2 by label, 1 by namespace, 0 by default. `None` if it
    /// does not select it.
    pub fn specificity(&self, namespace: &str, service: &ServiceName, labels: &BTreeMap<String, String>) -> Option<u8> {
        let is_system = namespace == SYSTEM_NAMESPACE;
        if !is_system && service.namespace() != namespace {
            return None;
        }
        if !self.names.is_empty() {
            let matches = |name: &String| self.parse_name(namespace, name).as_ref() == Some(service);
            return self.names.iter().any(matches).then_some(3);
        }
        if let Some(selector) = &self.selector {
            return selector.selects(labels).then_some(2);
        }
        if !self.namespaces.is_empty() {
            return self.namespaces.iter().any(|name| name == service.namespace()).then_some(1);
        }
        Some(u8::from(!is_system))
    }
}
