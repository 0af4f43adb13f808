//! Merges a rule that delegates with a rule of the delegate. The result never matches a request that the first does not.

use std::collections::BTreeMap;

use crate::resource::istio::{HttpMatch, HttpRoute, StringMatch, gateway_name};

/// Returns a rule whose gateways and mirrors mean the same in any namespace.
pub(super) fn with_full_names(rule: &HttpRoute, namespace: &str) -> HttpRoute {
    let mut rule = rule.clone();
    for name in rule.matches.iter_mut().flat_map(|condition| &mut condition.gateways) {
        *name = gateway_name(name, namespace);
    }
    let mirrors = rule.mirror.iter_mut().chain(rule.mirrors.iter_mut().map(|mirror| &mut mirror.destination));
    mirrors.filter(|to| !to.host.contains('.')).for_each(|to| to.host = format!("{}.{namespace}", to.host));
    rule
}

/// Returns the delegate's rule with the conditions of both, and with the root's settings where it has none. `None` if one
/// of its conditions lies outside those of the root.
pub(super) fn merge(root: &HttpRoute, leaf: HttpRoute) -> Option<HttpRoute> {
    let root = root.clone();
    let mirroring = if leaf.mirror.is_some() || !leaf.mirrors.is_empty() { &leaf } else { &root };
    Some(HttpRoute {
        name: join(&root.name, &leaf.name),
        matches: merge_lists(&root.matches, &leaf.matches)?,
        mirror: mirroring.mirror.clone(),
        mirrors: mirroring.mirrors.clone(),
        mirror_percentage: leaf.mirror_percentage.or(root.mirror_percentage),
        mirror_percent: leaf.mirror_percent.or(root.mirror_percent),
        rewrite: leaf.rewrite.or(root.rewrite),
        timeout: leaf.timeout.or(root.timeout),
        retries: leaf.retries.or(root.retries),
        fault: leaf.fault.or(root.fault),
        cors_policy: leaf.cors_policy.or(root.cors_policy),
        headers: leaf.headers.or(root.headers),
        ..leaf
    })
}

fn join(root: &str, leaf: &str) -> String {
    let separator = if root.is_empty() || leaf.is_empty() { "" } else { "-" };
    format!("{root}{separator}{leaf}")
}

fn merge_lists(roots: &[HttpMatch], leaves: &[HttpMatch]) -> Option<Vec<HttpMatch>> {
    if roots.is_empty() || leaves.is_empty() {
        return Some([roots, leaves].concat());
    }
    let within_roots = |leaf| {
        let merged: Vec<_> = roots.iter().filter_map(|root| merge_conditions(root, leaf)).collect();
        (!merged.is_empty()).then_some(merged)
    };
    Some(leaves.iter().map(within_roots).collect::<Option<Vec<_>>>()?.concat())
}

fn merge_conditions(root: &HttpMatch, leaf: &HttpMatch) -> Option<HttpMatch> {
    let widens_case = root.uri.is_some() && leaf.ignore_uri_case && !root.ignore_uri_case;
    let adds_gateway = !root.gateways.is_empty() && leaf.gateways.iter().any(|name| !root.gateways.contains(name));
    if widens_case || adds_gateway {
        return None;
    }
    Some(HttpMatch {
        name: join(&root.name, &leaf.name),
        uri: narrower(&root.uri, &leaf.uri, includes)?,
        ignore_uri_case: if leaf.uri.is_some() { leaf.ignore_uri_case } else { root.ignore_uri_case },
        scheme: narrower(&root.scheme, &leaf.scheme, includes)?,
        method: narrower(&root.method, &leaf.method, includes)?,
        authority: narrower(&root.authority, &leaf.authority, includes)?,
        headers: all_narrower(lower_case(&root.headers), lower_case(&leaf.headers), includes)?,
        without_headers: all_narrower(
            lower_case(&root.without_headers),
            lower_case(&leaf.without_headers),
            |root, leaf| includes(leaf, root),
        )?,
        query_params: all_narrower(root.query_params.clone(), leaf.query_params.clone(), includes)?,
        stat_prefix: leaf.stat_prefix.clone(),
        port: narrower(&root.port, &leaf.port, u16::eq)?,
        source_labels: all_narrower(root.source_labels.clone(), leaf.source_labels.clone(), String::eq)?,
        source_namespace: narrower(&root.source_namespace, &leaf.source_namespace, String::eq)?,
        gateways: if leaf.gateways.is_empty() { root.gateways.clone() } else { leaf.gateways.clone() },
    })
}

fn lower_case(headers: &BTreeMap<String, StringMatch>) -> BTreeMap<String, StringMatch> {
    headers.iter().map(|(name, value)| (name.to_ascii_lowercase(), value.clone())).collect()
}

/// Returns the leaf's value, or else the root's. `None` if the root's does not include the leaf's.
fn narrower<T: Clone>(root: &Option<T>, leaf: &Option<T>, includes: fn(&T, &T) -> bool) -> Option<Option<T>> {
    let is_within = root.as_ref().zip(leaf.as_ref()).is_none_or(|(root, leaf)| includes(root, leaf));
    is_within.then(|| leaf.as_ref().or(root.as_ref()).cloned())
}

fn all_narrower<T>(
    root: BTreeMap<String, T>,
    leaf: BTreeMap<String, T>,
    includes: fn(&T, &T) -> bool,
) -> Option<BTreeMap<String, T>> {
    let is_within = leaf.iter().all(|(key, leaf)| root.get(key).is_none_or(|root| includes(root, leaf)));
    is_within.then(|| root.into_iter().chain(leaf).collect())
}

/// Returns true if `outer` is known to match every text that `inner` matches.
fn includes(outer: &StringMatch, inner: &StringMatch) -> bool {
    let start = inner.exact.as_ref().or(inner.prefix.as_ref());
    let has_prefix = outer.prefix.as_ref().zip(start).is_some_and(|(prefix, start)| start.starts_with(prefix));
    has_prefix || outer == inner || *outer == StringMatch::default()
}
