//! The DNS domain of the cluster in which this process runs, such as `cluster.local`.
//!
//! The kubelet gives every pod the same domain for all of its life, so a process sets the domain once, at its start. Names
//! under `svc.cluster.local` are understood in every cluster, so that the same objects serve clusters with different domains.

use std::sync::OnceLock;

/// The ending of the names of services in a cluster with the default domain.
const DEFAULT_SUFFIX: &str = ".svc.cluster.local";

/// The ending of the names of services, if the domain is not the default.
static OWN_SUFFIX: OnceLock<String> = OnceLock::new();

/// Sets the domain. After a domain other than the default has been set, further calls have no effect.
pub(super) fn set(domain: &str) {
    let suffix = format!(".svc.{domain}");
    if suffix != DEFAULT_SUFFIX {
        OWN_SUFFIX.get_or_init(|| suffix);
    }
}

/// Returns the domain, if it is not the default.
pub(super) fn own() -> Option<&'static str> {
    OWN_SUFFIX.get()?.strip_prefix(".svc.")
}

/// Returns the ending with which this cluster writes the names of services, such as `.svc.cluster.local`.
#[must_use]
pub fn suffix() -> &'static str {
    OWN_SUFFIX.get().map_or(DEFAULT_SUFFIX, String::as_str)
}

/// Returns all endings under which the services of this cluster are understood, beginning with [`suffix`].
pub fn suffixes() -> impl Iterator<Item = &'static str> {
    OWN_SUFFIX.get().map(String::as_str).into_iter().chain([DEFAULT_SUFFIX])
}

/// Returns the domain in the text of a pod's `resolv.conf`, whose search list begins with `NAMESPACE.svc.DOMAIN svc.DOMAIN`.
pub(super) fn in_resolv_conf(text: &str) -> Option<&str> {
    // Resolvers use the last search list.
    let list = text.lines().rev().find_map(|line| line.trim_start().strip_prefix("search"))?;
    let mut domains = list.split_whitespace().map(|domain| domain.trim_end_matches('.'));
    let (_namespace, services) = domains.next()?.split_once('.')?;
    // A pod with the DNS policy `Default` or `None` has another list, which says nothing about the cluster.
    if domains.next()? != services {
        return None;
    }
    services.strip_prefix("svc.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_domain_is_read_only_from_a_search_list_of_the_kubelet() {
        let cases = [
            ("search shop.svc.k8s.corp svc.k8s.corp k8s.corp ec2.internal\nnameserver 10.0.0.10", Some("k8s.corp")),
            ("nameserver 10.0.0.10\r\nsearch\ta.svc.cluster.local. svc.cluster.local.\r\n", Some("cluster.local")),
            ("search a.svc.old svc.old\nsearch a.svc.new svc.new", Some("new")),
            ("search svc.corp.example corp.example", None),
            ("search a.svc.corp.example corp.example", None),
            ("# search a.svc.corp svc.corp", None),
            ("", None),
        ];
        for (text, domain) in cases {
            assert_eq!(in_resolv_conf(text), domain, "{text}");
        }
    }
}
