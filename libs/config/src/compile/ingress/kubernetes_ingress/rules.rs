//! What the hosts and paths of an Ingress mean.

use std::collections::BTreeSet;

use isthmus_mesh::model::StringMatch;

use crate::{
    compile::ingress::host_index::suffixes,
    resource::ingress::{IngressSpec, IngressTls, Path, Rule},
};

/// The host of rules that name none.
const ANY_HOST: &str = "*";

pub(super) fn host_of(rule: &Rule) -> String {
    if rule.host.is_empty() { ANY_HOST.into() } else { rule.host.to_ascii_lowercase() }
}

/// Returns the hosts whose remaining requests go to the default backend of an Ingress.
pub(super) fn default_hosts(spec: &IngressSpec) -> BTreeSet<String> {
    if spec.default_backend.is_none() && spec.backend.is_none() {
        return BTreeSet::new();
    }
    spec.rules.iter().map(host_of).chain([ANY_HOST.to_owned()]).collect()
}

/// Returns the server names of an item of `tls`, each once.
pub(super) fn server_names(entry: &IngressTls) -> Vec<String> {
    let any = entry.hosts.is_empty().then(|| ANY_HOST.to_owned());
    let names = entry.hosts.iter().map(|host| host.to_ascii_lowercase()).chain(any);
    let mut seen = BTreeSet::new();
    names.filter(|name| seen.insert(name.clone())).collect()
}

/// Returns the wildcards for the domains of a host, from the nearest domain up to `*`.
pub(super) fn wildcards_above(host: &str) -> impl Iterator<Item = String> {
    suffixes(host).filter(|suffix| suffix.is_empty() || suffix.starts_with('.')).map(|suffix| format!("*{suffix}"))
}

/// Returns `None` for an unknown `pathType`. `ImplementationSpecific` is as in Istio: an exact path, or a prefix if it ends
/// with `/*` or `.*`.
pub(super) fn uri(Path { path, path_type, .. }: &Path) -> Option<StringMatch> {
    let prefix = |path: &str| StringMatch::Prefix(if path.is_empty() { "/" } else { path }.into());
    Some(match (path_type.as_str(), path.trim_end_matches('/')) {
        ("Exact", _) => StringMatch::Exact(path.clone()),
        ("Prefix", "") => prefix(""),
        ("Prefix", path) => StringMatch::PathPrefix(path.into()),
        ("ImplementationSpecific" | "", _) => {
            let open = path.strip_suffix("/*").or(path.strip_suffix(".*")).or(path.is_empty().then_some(""));
            open.map_or_else(|| StringMatch::Exact(path.clone()), prefix)
        }
        _ => return None,
    })
}
