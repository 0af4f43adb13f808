//! What concerns the scripts of both kinds of object: the clusters that they call, and what stands in for them.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_lua::check;
use isthmus_mesh::model::filter::{Action, Filter, RouteSource};
use serde_json::Value;

use super::envoy_filter::header_scripts;
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::located::Located,
        script_references::Reference,
    },
    resource::{Body, istio::script_limits},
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

/// Gives the scripts of an object their limits and their fallbacks. The error has the field and the reason of a refusal.
pub(super) fn complete(located: &Located, mut filters: Vec<Filter>) -> Result<Vec<Filter>, (String, String)> {
    if located.object.source.is_partial {
        return Err(("spec".into(), "it is invalid and has no earlier version; correct its errors".into()));
    }
    // The parser has reported an invalid annotation, and only an analysis compiles such an object.
    let limits = script_limits::parse(&located.object.metadata.annotations).unwrap_or_default();
    for filter in &mut filters {
        if let Action::Script(script) = &mut filter.action {
            script.limits = limits;
        }
    }
    Ok(with_fallbacks(filters))
}

/// Adds the changes of headers that stand in for the scripts of an object at the proxies that do not run them.
fn with_fallbacks(mut filters: Vec<Filter>) -> Vec<Filter> {
    let mut fallbacks = vec![];
    let switched: BTreeSet<_> = filters.iter().filter_map(|filter| switched_name(&filter.action)).collect();
    for filter in &filters {
        // A change of headers cannot be turned off for a route.
        if let Action::Script(script) = &filter.action
            && !switched.contains(script.name.as_str())
            && let Some(changes) = script.source.as_deref().and_then(header_scripts::translate)
        {
            fallbacks.extend(changes.into_iter().map(|action| Filter { action, is_fallback: true, ..filter.clone() }));
        }
    }
    filters.extend(fallbacks);
    filters
}

fn switched_name(action: &Action) -> Option<&str> {
    if let Action::Switch(switch) = action { Some(&switch.name) } else { None }
}

/// Returns the ports, routes and hosts that the scripts of an object name.
pub(super) fn references(located: &Located, filters: &[Filter]) -> Vec<Reference> {
    let matching =
        filters.iter().filter(|it| matches!(it.action, Action::Script(_) | Action::RouteScript(_) | Action::Switch(_)));
    let calls = filters.iter().flat_map(|it| it.action.sources()).flat_map(check::called_clusters);
    let hosts = calls.filter_map(|(cluster, line)| Reference::of_call(located, &cluster, line));
    matching.flat_map(|filter| Reference::of_match(located, filter)).chain(hosts).collect()
}

/// Reports the first call of each object to a cluster that its proxies cannot have, and routes that name unknown code.
/// Each object comes with the namespace of its filters, which is `None` for a root namespace, and with these filters.
pub(super) fn report_unknown_names(objects: &[(&Located, Option<&str>, Vec<Filter>)], findings: &mut Vec<Finding>) {
    let mut clusters = BTreeMap::<_, BTreeSet<_>>::new();
    let mut named_sources = BTreeSet::new();
    for (_, namespace, filters) in objects {
        for filter in filters {
            match &filter.action {
                Action::Cluster(own) => drop(clusters.entry(own.name.as_str()).or_default().insert(*namespace)),
                Action::Script(own) => named_sources.extend(own.named_sources.keys().map(|key| (&own.name, key))),
                _ => {}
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
        for filter in filters {
            if let Action::RouteScript(own) = &filter.action
                && let Some(RouteSource::Named(key)) = &own.source
                && !named_sources.contains(&(&own.name, key))
            {
                let reason =
                    format!("the filter {} has no source_codes named {key}, so the route runs no script", own.name);
                findings.push(located.finding(Kind::Unsupported, "spec", reason));
            }
        }
    }
}
