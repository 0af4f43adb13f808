//! Tests of where control may read Secrets and deploy proxies.

use std::collections::BTreeSet;

use isthmus_kubernetes::ApiServerConfig;

use super::*;

#[test]
fn control_gets_and_uses_the_permissions_only_in_the_given_namespaces() {
    let settings = ["rbac.secretNamespaces=shop,edge", "rbac.gatewayNamespaces=", "rbac.requireLogin=true"];
    let objects = render(&settings);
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

    let file = text_at(&find(&objects, "ConfigMap", "isthmus").document, "/data/control.yaml");
    let section = file.lines().find_map(|line| line.strip_prefix("kubernetes: ")).unwrap();
    let config: ApiServerConfig = serde_saphyr::from_str(section).unwrap();
    assert_eq!(config.secret_namespaces, Some(["edge", "shop"].map(String::from).into()));
    assert_eq!((config.gateway_namespaces, config.require_login), (Some(BTreeSet::new()), true));
}
