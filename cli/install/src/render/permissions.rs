//! Pure: limits control's permissions for Secrets and for the proxies of Gateways to some namespaces, and requires logins
//! for operations.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use isthmus_access::json::list_at;
use isthmus_kubernetes::kubectl::reference::Reference;
use serde_json::{Value, json};

use super::{Manifest, Setting, entry_at, find_mut, is_workload, replace_in_config, set_at};

pub(super) const CONTROL: &str = "isthmus-control";
/// The start of the section `kubernetes` in `control.yaml`.
const SECTION: &str = "kubernetes: {namespace: isthmus-system";

/// Applies the settings. It comes after those that look for the unchanged line of [`SECTION`].
pub(super) fn set(objects: &mut Vec<Manifest>, settings: &[Setting]) -> Result<()> {
    for setting in settings.iter().filter(|setting| setting.value != "*") {
        let namespaces = BTreeSet::from_iter(setting.items());
        let field = match setting.name() {
            "rbac.secretNamespaces" => {
                limit(objects, "secrets", &["secrets"], &namespaces)?;
                format!("secret_namespaces: {}", json!(namespaces))
            }
            "rbac.gatewayNamespaces" => {
                let resources = ["deployments", "serviceaccounts", "horizontalpodautoscalers", "poddisruptionbudgets"];
                limit(objects, "gateways", &resources, &namespaces)?;
                format!("gateway_namespaces: {}", json!(namespaces))
            }
            "rbac.requireLogin" if setting.value == "true" => "require_login: true".to_owned(),
            _ => continue,
        };
        add_to_section(objects, &field)?;
    }
    Ok(())
}

/// Adds a field to the section `kubernetes` of control's configuration.
pub(super) fn add_to_section(objects: &mut [Manifest], field: &str) -> Result<()> {
    replace_in_config(objects, SECTION, &format!("{SECTION}, {field}"))
}

/// Moves the rules that name one of the resources into a ClusterRole of their own, and binds it in each namespace.
fn limit(objects: &mut Vec<Manifest>, suffix: &str, resources: &[&str], namespaces: &BTreeSet<&str>) -> Result<()> {
    let name = json!(format!("{CONTROL}-{suffix}"));
    let everywhere = &mut find_mut(objects, "ClusterRole", CONTROL)?.document;
    let rules = entry_at(everywhere, &["rules"])?.as_array_mut().context("control's ClusterRole has no rules")?;
    let is_limited = |rule: &mut Value| resources.iter().any(|one| list_at(rule, "/resources").contains(&json!(one)));
    let limited: Value = rules.extract_if(.., is_limited).collect();
    if namespaces.is_empty() {
        return Ok(());
    }
    let mut role = everywhere.clone();
    set_at(&mut role, &["rules"], limited)?;
    add(objects, role, &name)?;
    let mut binding = find_mut(objects, "ClusterRoleBinding", CONTROL)?.document.clone();
    set_at(&mut binding, &["kind"], json!("RoleBinding"))?;
    set_at(&mut binding, &["roleRef", "name"], name.clone())?;
    for namespace in namespaces {
        set_at(&mut binding, &["metadata", "namespace"], json!(namespace))?;
        add(objects, binding.clone(), &name)?;
    }
    Ok(())
}

/// Adds an object under a name, before the workloads.
pub(super) fn add(objects: &mut Vec<Manifest>, mut document: Value, name: &Value) -> Result<()> {
    set_at(&mut document, &["metadata", "name"], name.clone())?;
    let reference = Reference::from_document(&document).context("an object of the base manifests has no kind")?;
    let position = objects.iter().position(is_workload).unwrap_or(objects.len());
    objects.insert(position, Manifest { reference, document });
    Ok(())
}

#[cfg(test)]
mod tests {
    use isthmus_kubernetes::ApiServerConfig;

    use super::*;
    use crate::manifests;
    use isthmus_access::json::text_at;

    #[test]
    fn control_gets_and_uses_the_permissions_only_in_the_given_namespaces() {
        let settings = ["rbac.secretNamespaces=shop,edge", "rbac.gatewayNamespaces=", "rbac.requireLogin=true"];
        let mut objects = manifests::all().unwrap();
        set(&mut objects, &settings.map(|text| text.parse().unwrap())).unwrap();
        let roles_with = |resource: &str| -> Vec<_> {
            let roles = objects.iter().filter(|object| object.reference.kind.kind == "ClusterRole");
            let found = roles.filter(|role| role.document["rules"].to_string().contains(resource));
            found.map(|role| role.reference.name.clone()).collect()
        };
        assert_eq!(roles_with("secrets"), ["isthmus-control-secrets"]);
        assert!(roles_with("deployments").is_empty() && roles_with("serviceaccounts").is_empty());
        let bindings = objects.iter().filter(|object| object.document["roleRef"]["name"] == "isthmus-control-secrets");
        let namespaces: Vec<_> = bindings.map(|binding| binding.reference.namespace.as_deref()).collect();
        assert_eq!(namespaces, [Some("edge"), Some("shop")]);

        let file = text_at(&find_mut(&mut objects, "ConfigMap", "isthmus").unwrap().document, "/data/control.yaml");
        let section = file.lines().find_map(|line| line.strip_prefix("kubernetes: ")).unwrap();
        let config: ApiServerConfig = serde_saphyr::from_str(section).unwrap();
        assert_eq!(config.secret_namespaces, Some(["edge", "shop"].map(String::from).into()));
        assert_eq!((config.gateway_namespaces, config.require_login), (Some(BTreeSet::new()), true));
    }
}
