//! The authorizers, compressors and scripts that are turned on for a request.

use std::sync::Arc;

use serde_json::{Map, Value};

use super::Call;
use crate::{
    model::{
        filter::{Action, Compressor, Direction, ExternalAuthorization, Filter, Property, RouteSource, Script, Switch},
        ingress::Normalization,
    },
    request::path::normalize,
};

/// Returns the authorizers that must allow a request, each with the origin of its filter. `filters` are those that apply
/// to it. `virtual_host` is the host, perhaps with a wildcard, whose routes an ingress has chosen.
#[must_use]
pub fn authorizers<'a>(
    filters: &[&'a Filter],
    call: &Call<'_>,
    virtual_host: Option<&str>,
) -> Vec<(&'a str, &'a ExternalAuthorization)> {
    let enabled = filters.iter().filter_map(|filter| match &filter.action {
        Action::Authorize(own) if is_turned_on(&own.name, filters, call, virtual_host) => {
            Some((filter.origin.as_str(), &**own))
        }
        _ => None,
    });
    enabled.collect()
}

/// Returns the compressors for the response to a request. `filters` are those that apply to it.
#[must_use]
pub fn compressors<'a>(filters: &[&'a Filter]) -> Vec<&'a Compressor> {
    let enabled = filters.iter().filter_map(|filter| match &filter.action {
        Action::Compress(own) if is_enabled(filters, &own.name, |_, _| true) => Some(own),
        _ => None,
    });
    enabled.collect()
}

/// The code that a Lua filter runs for a request.
#[derive(Clone, Copy, Debug)]
pub struct Code<'a> {
    /// The script.
    pub source: &'a Arc<str>,
    /// The `filter_context` of the route.
    pub context: Option<&'a Map<String, Value>>,
}

/// Returns what a Lua filter runs for a request. The other arguments are those of [`authorizers`].
#[must_use]
pub fn code<'a>(
    script: &'a Script,
    filters: &[&'a Filter],
    call: &Call<'_>,
    virtual_host: Option<&str>,
) -> Option<Code<'a>> {
    // A script may be what protects a service, so it is turned off only where an authorizer would be.
    if !is_turned_on(&script.name, filters, call, virtual_host) {
        return None;
    }
    let of_routes = filters.iter().filter_map(|filter| match &filter.action {
        Action::RouteScript(own) if own.name == script.name => Some((filter.level, &**own)),
        _ => None,
    });
    let of_route = of_routes.max_by_key(|(level, _)| *level).map(|(_, own)| own);
    let source = match of_route.and_then(|own| own.source.as_ref()) {
        Some(RouteSource::Inline(source)) => source,
        // As in Envoy, a name that the filter lacks means no script.
        Some(RouteSource::Named(name)) => script.named_sources.get(name)?,
        None => script.source.as_ref()?,
    };
    Some(Code { source, context: of_route.map(|own| &own.context) })
}

/// The switch of the most specific level decides, and within a level the last one.
fn is_enabled(filters: &[&Filter], name: &str, counts: impl Fn(&Filter, &Switch) -> bool) -> bool {
    let switches = filters.iter().filter_map(|filter| match &filter.action {
        Action::Switch(switch) if switch.name == name && counts(filter, switch) => Some((filter.level, switch)),
        _ => None,
    });
    switches.max_by_key(|(level, _)| *level).is_none_or(|(_, switch)| switch.is_enabled)
}

/// Returns true if the filter with this name runs for a request. Only a switch that is surely meant for the request turns
/// it off. The other arguments are those of [`authorizers`].
#[must_use]
pub fn is_turned_on(name: &str, filters: &[&Filter], call: &Call<'_>, virtual_host: Option<&str>) -> bool {
    is_enabled(filters, name, |filter, switch| {
        switch.is_enabled
            || !(is_of_other_host(switch.virtual_host.as_deref(), call, virtual_host) || is_in_doubt(filter, call))
    })
}

/// The condition of the virtual host `*` holds for all hosts, also for those that have virtual hosts of their own.
pub(super) fn is_of_other_host(named: Option<&str>, call: &Call<'_>, virtual_host: Option<&str>) -> bool {
    call.arrival.direction == Direction::Ingress && named.is_some() && named != virtual_host
}

/// Returns true if a filter may not apply to the request under another reading of its path.
pub(super) fn is_in_doubt(filter: &Filter, call: &Call<'_>) -> bool {
    let depends_on_path =
        filter.conditions.iter().any(|condition| matches!(condition.property, Property::Path | Property::RouteName));
    depends_on_path && !has_one_reading(call.head.path_and_query().0)
}

/// Returns false for a path such as `/public/..%2Fadmin`, which a server may take for one of another route.
pub(super) fn has_one_reading(path: &str) -> bool {
    // Servlet containers drop parameters, so `/admin;.css` is `/admin` to them.
    if path.contains(';') {
        return false;
    }
    normalize(path.as_bytes(), Normalization::DecodeAndMergeSlashes).is_some_and(|normal| *normal == *path.as_bytes())
}
