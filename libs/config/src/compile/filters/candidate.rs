//! The filters of one object before the limits are applied. All objects are compiled first, because the limit of the shared
//! ingress can be divided only when the needs of all namespaces are known.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{internal::fair_share, json_size::json_size, model::filter::Filter};

use super::{
    MAX_BYTES, MAX_SHARED_BYTES, at_ingress::AtIngress, envoy_filter, process_access, rate_limit, scripts,
    traffic_extension,
};
use crate::{
    compile::{
        finding::Finding,
        inputs::{located::Located, root_namespaces::RootNamespaces},
        shared_sources::SharedSources,
    },
    resource::Body,
};

/// The size of one form of some filters, and the filters in all forms. The error has the field and the reason for which
/// their object is refused.
type Outcome = Result<(usize, Vec<Filter>), (String, String)>;

pub(super) struct Candidate<'a> {
    pub(super) located: &'a Located,
    pub(super) at_ingress: Option<AtIngress>,
    /// `None`: the object only stands in for an invalid guard.
    pub(super) compiled: Option<Outcome>,
}

impl<'a> Candidate<'a> {
    pub(super) fn new(
        located: &'a Located,
        roots: &RootNamespaces,
        called_clusters: &BTreeSet<String>,
        sources: &SharedSources<'_>,
        findings: &mut Vec<Finding>,
    ) -> Self {
        let mut at_ingress = AtIngress::new(located, roots, &sources.reader);
        findings.extend(at_ingress.as_mut().and_then(|own| own.overreach.take()));
        if located.object.source.is_partial {
            return Self { located, at_ingress, compiled: None };
        }
        let filters = match &located.object.body {
            Body::RateLimit(spec) => Ok(rate_limit::filters(located, spec)),
            Body::EnvoyFilter(spec) => {
                envoy_filter::filters(located, spec, called_clusters, findings).and_then(|filters| {
                    if !roots.contains(located.namespace()) {
                        process_access::check_log_files(&filters)?;
                        findings.extend(process_access::report_ambient_pods(located, &filters, sources));
                    }
                    Ok(scripts::complete(located, filters))
                })
            }
            Body::TrafficExtension(spec) => {
                let filters = traffic_extension::filters(located, spec, sources.objects, findings);
                let filters = scripts::complete(located, filters);
                Ok(match &at_ingress {
                    Some(own) => filters.iter().flat_map(|filter| own.named.of(filter)).collect(),
                    None => filters,
                })
            }
            _ => Ok(vec![]),
        };
        let forms = at_ingress.as_ref().map_or(1, |own| own.named.count());
        Self { located, at_ingress, compiled: Some(filters.map(|filters| (json_size(&filters) / forms, filters))) }
    }
}

/// Says for each candidate whether it gets room at the shared ingress.
pub(super) fn admit_to_shared_ingress(candidates: &[Candidate<'_>]) -> Vec<bool> {
    let mut bytes_by_namespace = BTreeMap::<&str, usize>::new();
    let mut claims = vec![];
    for (position, Candidate { located, at_ingress, compiled }) in candidates.iter().enumerate() {
        let (Some(at_ingress), Some(Ok((size, _)))) = (at_ingress, compiled) else { continue };
        let bytes = bytes_by_namespace.entry(located.namespace()).or_default();
        // What the limit of its own namespace refuses must not take room from the others.
        if *bytes + size <= MAX_BYTES {
            *bytes += size;
            claims.push((position, (located.namespace(), size * at_ingress.named.count())));
        }
    }
    let fit = fair_share::admit(claims.iter().map(|(_, claim)| *claim), MAX_SHARED_BYTES);
    let admitted: BTreeSet<_> =
        claims.iter().zip(fit).filter_map(|((position, _), fits)| fits.then_some(*position)).collect();
    (0..candidates.len()).map(|position| admitted.contains(&position)).collect()
}
