//! Compiles RateLimits and EnvoyFilters into the filters of each namespace. An object applies whole or not at all.

pub(super) mod envoy_filter;
pub(super) mod rate_limit;

use std::collections::BTreeMap;

use isthmus_core::{
    json_size::json_size,
    model::{Resource, filter::Filters},
};

use super::{
    finding::Kind,
    inputs::{local_objects::Located, root_namespaces::RootNamespaces},
    routing::precedence::precedence,
    shared_sources::{SharedOutput, SharedSources},
    telemetry::mesh_config,
};
use crate::resource::Body;

/// Bytes of the compiled filters of a namespace. Its proxies get them in one message.
const MAX_BYTES: usize = 512 * 1024;

pub(super) fn compile(sources: &SharedSources<'_>, output: &mut SharedOutput) {
    let config = mesh_config(sources.objects, &mut vec![]).unwrap_or(&sources.local_cluster.mesh_config);
    let roots = RootNamespaces::new(config);
    let mut objects: Vec<_> = sources.objects.shared().filter(|located| priority(located).is_some()).collect();
    objects.sort_by_key(|located| (priority(located), roots.rank(located.namespace()), precedence(located)));
    envoy_filter::switches::check_names(&objects, &mut output.findings);
    let mut namespaces = BTreeMap::<Option<&str>, (Vec<_>, usize)>::new();
    for located in objects {
        let own = located.namespace();
        let (namespace, compiled) = match &located.object.body {
            Body::RateLimit(spec) => (Some(own), Ok(rate_limit::filters(located, spec))),
            Body::EnvoyFilter(spec) => {
                ((!roots.contains(own)).then_some(own), envoy_filter::filters(located, spec, &mut output.findings))
            }
            _ => continue,
        };
        let (filters, bytes) = namespaces.entry(namespace).or_default();
        let refusal = match compiled.map(|new| (json_size(&new), new)) {
            Err(refusal) => Some(refusal),
            Ok((size, _)) if *bytes + size > MAX_BYTES => {
                let reason = format!("with it, the filters of {own} exceed {} KiB; use fewer rules", MAX_BYTES / 1024);
                Some(("spec".into(), reason))
            }
            Ok((size, new)) => {
                *bytes += size;
                filters.extend(new);
                None
            }
        };
        if let Some((field, mut reason)) = refusal {
            if envoy_filter::denial::add(located, sources.objects, filters, bytes, MAX_BYTES) {
                reason.push_str(envoy_filter::denial::CONSEQUENCE);
            }
            output.findings.push(located.finding(Kind::FullyInvalid, field, reason));
        }
    }
    for (namespace, (filters, _)) in namespaces.into_iter().filter(|(_, (filters, _))| !filters.is_empty()) {
        output.resources.push(Resource::Filters(Filters::new(namespace.map(Into::into), filters)));
    }
}

/// `None`: the object has no filters.
fn priority(located: &Located) -> Option<i32> {
    match &located.object.body {
        Body::RateLimit(_) => Some(0),
        Body::EnvoyFilter(spec) => Some(spec.priority),
        _ => None,
    }
}
