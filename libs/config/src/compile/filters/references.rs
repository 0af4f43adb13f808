//! Reports filters that name a Gateway, a requirement or metadata which nothing provides.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    model::{
        StringMatch,
        filter::{Action, Filter, Property},
        security::internal::is_gateway_condition,
    },
    request::filter::unset_namespaces,
};

use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::{dependencies::Reader, located::Located, named::ISTIO_GATEWAY},
    },
    resource::{Body, istio::gateway::Protocol},
};

/// `accepted` has each object that applies, with its filters. An object gets each finding once.
pub(super) fn report(accepted: &[(&Located, &[Filter])], reader: &Reader<'_>, findings: &mut Vec<Finding>) {
    let all = accepted.iter().flat_map(|(_, filters)| filters.iter());
    let unset = unset_namespaces(all.clone());
    let has_gateway = all.clone().any(|filter| named_gateway(filter).is_some());
    let serves_https = if has_gateway { gateways(reader) } else { BTreeMap::new() };
    let mut requirements = BTreeMap::<&String, BTreeSet<&String>>::new();
    for filter in all {
        if let Action::Authenticate(own) = &filter.action {
            requirements.entry(&own.name).or_default().extend(own.named_requirements.keys());
        }
    }
    for (located, filters) in accepted {
        let mut differences = BTreeSet::new();
        // These mistakes have the same effect in Istio.
        let mut mistakes = BTreeSet::new();
        for filter in *filters {
            differences.extend(check_metadata(filter, &unset));
            mistakes.extend(check_gateway(filter, &serves_https));
            mistakes.extend(check_requirement(filter, &requirements));
        }
        let finding = |reason| located.finding(Kind::Unsupported, "spec", reason);
        findings.extend(differences.into_iter().map(finding));
        findings.extend(mistakes.into_iter().map(finding).map(Finding::advice));
    }
}

/// Returns for each Istio Gateway whether it has a server for HTTPS.
fn gateways(reader: &Reader<'_>) -> BTreeMap<String, bool> {
    let described = reader.all_of_kind(ISTIO_GATEWAY).filter_map(|located| {
        let Body::Gateway(spec) = &located.object.body else { return None };
        let serves_https = spec.servers.iter().any(|server| matches!(server.port.protocol, Protocol::Https));
        Some((located.qualified_name(), serves_https))
    });
    described.collect()
}

/// Returns the Istio Gateway that the match of a patch names.
fn named_gateway(filter: &Filter) -> Option<&String> {
    let condition = filter.conditions.iter().find(|condition| condition.property == Property::Gateway)?;
    if is_gateway_condition(condition) {
        return None;
    }
    if let StringMatch::Exact(name) = condition.any_of.first()? { Some(name) } else { None }
}

fn check_gateway(filter: &Filter, serves_https: &BTreeMap<String, bool>) -> Option<String> {
    let name = named_gateway(filter)?;
    let reason = match serves_https.get(name) {
        Some(true) => return None,
        Some(false) => "which has no HTTPS server, and as in Istio only those match; write portNumber or vhost.name",
        // Without any Gateway, the files that are analysed may only lack them.
        None if serves_https.is_empty() => return None,
        None => "which does not exist, so the patch has no effect; correct the name",
    };
    Some(format!("a match names the Istio Gateway {name}, {reason}"))
}

fn check_metadata(filter: &Filter, unset: &BTreeSet<String>) -> Option<String> {
    let Action::Authorize(own) = &filter.action else { return None };
    let namespace = unset.get(&own.enabled_by.as_ref()?.namespace)?;
    Some(format!(
        "no script names the metadata {namespace}, so the authorizer {} is asked about every request; set that metadata \
         in a Lua script before it",
        own.name
    ))
}

fn check_requirement(filter: &Filter, known: &BTreeMap<&String, BTreeSet<&String>>) -> Option<String> {
    let Action::RouteRequirement(own) = &filter.action else { return None };
    let of_filter = known.get(&own.name)?;
    let missing = own.requirement.as_ref().filter(|name| !of_filter.contains(name))?;
    Some(format!("the filter {} has no requirement {missing}, so its route answers 403; correct the name", own.name))
}
