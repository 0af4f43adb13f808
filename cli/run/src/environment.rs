//! The variables that the program gets beside those that it inherits.

use std::{collections::BTreeSet, net::IpAddr};

use isthmus_localmesh::plan::workload_spec::AddedWorkload;
use isthmus_mesh::{name::ServiceName, ports};
use isthmus_runtime::dns::zone;

use crate::namespace::search_domain;

/// So many short names fit into the 128 KiB that Linux allows for a variable.
const MAX_SHORT_NAMES: usize = 900;

pub(crate) type Variable = (&'static str, String);

/// Returns the variable by which the descendants of a program can be told from all other processes.
pub(crate) fn marker(workload: &AddedWorkload, pid: i32) -> Variable {
    ("ISTHMUS_RUN_ID", format!("{}-{pid}", workload.address))
}

/// Tells the program where it runs.
pub(crate) fn of_workload(workload: &AddedWorkload, pid: i32) -> Vec<Variable> {
    vec![
        ("ISTHMUS_CLUSTER", workload.spec.cluster.to_string()),
        ("ISTHMUS_WORKLOAD", workload.name.clone()),
        ("ISTHMUS_ADDRESS", workload.address.to_string()),
        marker(workload, pid),
    ]
}

/// Puts the mesh first in `LOCALDOMAIN`, which takes the place of the search domains in `resolv.conf`.
pub(crate) fn search_mesh_first(
    namespace: &str,
    default: Option<String>,
    inherited: impl Fn(&str) -> Option<String>,
) -> Option<Variable> {
    let extended = inherited("LOCALDOMAIN").map(|domains| format!("{} {domains}", search_domain(namespace)));
    Some(("LOCALDOMAIN", extended.or(default)?))
}

pub(crate) fn has_proxy(inherited: impl Fn(&str) -> Option<String>) -> bool {
    ["http_proxy", "https_proxy", "all_proxy"].iter().any(|name| in_any_case(&inherited, name).is_some())
}

/// Keeps the names of the mesh away from a proxy that the user has set, because that proxy cannot resolve them.
pub(crate) fn bypass_proxy(
    namespace: &str,
    services: &[ServiceName],
    inherited: impl Fn(&str) -> Option<String>,
) -> Vec<Variable> {
    let exceptions = in_any_case(&inherited, "no_proxy");
    // The asterisk stands for all hosts only if it is alone.
    if !has_proxy(&inherited) || exceptions.as_deref() == Some("*") {
        return vec![];
    }
    let domains = zone::domains().into_iter().chain(["svc"]).map(|domain| format!(".{domain}"));
    // `no_proxy` has no pattern for names without a domain, so each one is listed.
    let services = BTreeSet::from_iter(services);
    let neighbours = services.iter().filter(|service| service.namespace() == namespace);
    let bare = neighbours.map(|service| service.name().to_owned());
    let qualified = services.iter().map(|service| format!("{}.{}", service.name(), service.namespace()));
    no_proxy(exceptions.into_iter().chain(domains).chain(bare.chain(qualified).take(MAX_SHORT_NAMES)).collect())
}

/// Sends the plain HTTP of a program without namespaces to its sidecar. HTTPS keeps its way.
pub(crate) fn use_sidecar_as_proxy(sidecar: IpAddr, inherited: impl Fn(&str) -> Option<String>) -> Vec<Variable> {
    let covers_mesh = |entry: &str| {
        let suffix = entry.trim().trim_start_matches(['*', '.']);
        zone::domains().iter().any(|domain| domain.ends_with(suffix))
    };
    let exceptions = in_any_case(&inherited, "no_proxy").unwrap_or_default();
    let exceptions = exceptions.split(',').filter(|entry| !covers_mesh(entry)).chain(["localhost", "127.0.0.1"]);
    let port = ports::EXPLICIT_PROXY;
    let url = format!("http://{sidecar}:{port}");
    let java = inherited("JAVA_TOOL_OPTIONS").map(|options| options + " ").unwrap_or_default();
    let mut variables = no_proxy(exceptions.map(Into::into).collect());
    variables.extend([
        ("http_proxy", url.clone()),
        ("HTTP_PROXY", url),
        ("NODE_USE_ENV_PROXY", "1".into()),
        ("JAVA_TOOL_OPTIONS", format!("{java}-Dhttp.proxyHost={sidecar} -Dhttp.proxyPort={port}")),
    ]);
    variables
}

fn in_any_case(inherited: impl Fn(&str) -> Option<String>, name: &str) -> Option<String> {
    inherited(name).or_else(|| inherited(&name.to_ascii_uppercase()))
}

fn no_proxy(entries: Vec<String>) -> Vec<Variable> {
    vec![("no_proxy", entries.join(",")), ("NO_PROXY", entries.join(","))]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_exceptions(exceptions: &str) -> impl Fn(&str) -> Option<String> {
        move |name| match name {
            "HTTP_PROXY" => Some("http://proxy.example:3128".into()),
            "NO_PROXY" => Some(exceptions.into()),
            _ => None,
        }
    }

    #[test]
    fn an_inherited_proxy_gets_no_names_of_the_mesh() {
        let services = ["shop/db", "bank/api", "shop/db"].map(|name| name.parse().unwrap());
        assert_eq!(
            bypass_proxy("shop", &services, with_exceptions("a.example"))[0].1,
            "a.example,.svc.cluster.local,.svc.clusterset.local,.svc,db,api.bank,db.shop"
        );
        assert!(bypass_proxy("shop", &services, with_exceptions("*")).is_empty());
        assert!(bypass_proxy("shop", &services, |_| None).is_empty());
    }

    #[test]
    fn no_inherited_exception_keeps_names_of_the_mesh_from_the_sidecar() {
        let variables = use_sidecar_as_proxy([127, 1, 101, 1].into(), with_exceptions("*.local,a.example,*"));
        assert_eq!(variables[0].1, "a.example,localhost,127.0.0.1");
    }
}
