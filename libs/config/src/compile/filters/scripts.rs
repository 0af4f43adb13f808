//! What concerns the scripts of both kinds of object: their limits, and the clusters and the code that they name.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_lua::check;
use isthmus_mesh::model::filter::{Action, Filter, RouteSource};
use serde_json::Value;

use super::fallbacks;
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::located::Located,
        script_references::Reference,
    },
    resource::{
        Body,
        guard::consequence,
        istio::{script::is_guard, script_limits},
    },
};

/// Returns the strings in the scripts that make calls. The name of a cluster that they call is among these.
pub(crate) fn quoted_texts<'a>(objects: impl IntoIterator<Item = &'a Located>) -> BTreeSet<String> {
    let mut texts = vec![];
    for located in objects {
        match &located.object.body {
            Body::EnvoyFilter(spec) => spec.config_patches.iter().for_each(|patch| add_strings(patch, &mut texts)),
            Body::TrafficExtension(spec) => texts.extend(spec.lua.iter().map(|lua| lua.inline_code.as_str())),
            _ => {}
        }
    }
    let calling = texts.into_iter().filter(|text| text.contains("httpCall"));
    calling.flat_map(check::strings).map(String::from).collect()
}

fn add_strings<'a>(value: &'a Value, texts: &mut Vec<&'a str>) {
    match value {
        Value::String(text) => texts.push(text),
        Value::Object(fields) => fields.values().for_each(|field| add_strings(field, texts)),
        _ => {}
    }
}

/// Gives the scripts of an object their limits and their fallbacks.
pub(super) fn complete(located: &Located, mut filters: Vec<Filter>) -> Vec<Filter> {
    // The parser has reported an invalid annotation, and only an analysis compiles such an object.
    let limits = script_limits::parse(&located.object.metadata.annotations).unwrap_or_default();
    for filter in &mut filters {
        if let Action::Script(script) = &mut filter.action {
            script.limits = limits;
        }
    }
    filters.extend(fallbacks::of(&filters));
    filters
}

/// Returns the ports, routes and hosts that the scripts of an object name.
pub(super) fn references(located: &Located, filters: &[Filter]) -> Vec<Reference> {
    let matching =
        filters.iter().filter(|it| matches!(it.action, Action::Script(_) | Action::RouteScript(_) | Action::Switch(_)));
    let calls = filters.iter().flat_map(|it| it.action.sources()).flat_map(check::called_clusters);
    let hosts = calls.filter_map(|(cluster, line)| Reference::of_call(located, &cluster, line));
    matching.flat_map(|filter| Reference::of_match(located, filter)).chain(hosts).collect()
}

/// Reports the first call of each object to a cluster that its proxies cannot have.
/// Each object comes with the namespace of its filters, which is `None` for a root namespace, and with these filters.
pub(super) fn report_unknown_clusters(objects: &[(&Located, Option<&str>, Vec<Filter>)], findings: &mut Vec<Finding>) {
    let mut clusters = BTreeMap::<_, BTreeSet<_>>::new();
    for (_, namespace, filters) in objects {
        for filter in filters {
            if let Action::Cluster(own) = &filter.action {
                clusters.entry(own.name.as_str()).or_default().insert(*namespace);
            }
        }
    }
    for (located, namespace, filters) in objects {
        let is_known = |name: &str| {
            let is_visible =
                |added: &BTreeSet<_>| namespace.is_none() || added.contains(&None) || added.contains(namespace);
            Reference::of_call(located, name, 0).is_some() || clusters.get(name).is_some_and(is_visible)
        };
        let mut calls = filters.iter().flat_map(|it| it.action.sources()).flat_map(check::called_clusters);
        if let Some((name, line)) = calls.find(|(name, _)| !is_known(name)) {
            let reason = format!(
                "line {line} of the script calls the cluster {name:?}, which no patch adds, so the call gets 503; write \
                 outbound|PORT||HOST for a service"
            );
            findings.push(located.finding(Kind::NoService, "spec", reason));
        }
    }
}

/// Reports the routes that name unknown code. If their filter is a guard, it returns their denials, each with its namespace.
pub(super) fn check_named_sources<'a>(
    objects: &[(&Located, Option<&'a str>, Vec<Filter>)],
    findings: &mut Vec<Finding>,
) -> Vec<(Option<&'a str>, Filter)> {
    let mut named_sources = BTreeSet::new();
    let mut guards = BTreeSet::new();
    for (_, namespace, filters) in objects {
        for filter in filters {
            if let Action::Script(own) = &filter.action {
                named_sources.extend(own.named_sources.keys().map(|key| (&own.name, key)));
                guards.extend(filter.action.sources().any(is_guard).then_some((&own.name, *namespace)));
            }
        }
    }
    let mut denials = vec![];
    for (located, namespace, filters) in objects {
        for filter in filters {
            let Action::RouteScript(own) = &filter.action else { continue };
            let Some(RouteSource::Named(key)) = &own.source else { continue };
            if named_sources.contains(&(&own.name, key)) {
                continue;
            }
            let cause = format!("the filter {} has no source_codes named {key}", own.name);
            if guards.contains(&(&own.name, *namespace)) || guards.contains(&(&own.name, None)) {
                let reason = format!("{cause}; correct the name. Until then, {}", consequence::REQUESTS);
                findings.push(located.finding(Kind::DeniesAll, "spec", reason));
                denials.push((*namespace, Filter { action: Action::deny_for_invalid_guard(), ..filter.clone() }));
            } else {
                findings.push(located.finding(
                    Kind::Unsupported,
                    "spec",
                    format!("{cause}, so the route runs no script"),
                ));
            }
        }
    }
    denials
}
