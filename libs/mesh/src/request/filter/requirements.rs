//! The tokens that a filter `jwt_authn` requires of a request.
//!
//! Servers differ in how they read a path such as `/public/..%2Fadmin`. Such a request must meet the requirements of all
//! readings, so a request can have several.

use super::{
    Call,
    switches::{has_one_reading, is_in_doubt, is_of_other_host, is_turned_on},
};
use crate::model::filter::{Action, Filter, JwtAuthentication, JwtRequirement, Property, RequirementRule};

/// What a filter asks of a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Requirements<'a> {
    /// The filter is turned off, and leaves the request as it is.
    Off,
    /// The request must meet all of these.
    All(Vec<&'a JwtRequirement>),
    /// The route names this requirement, which the filter lacks.
    Unknown(&'a str),
}

/// Returns the requirements for a request. `of_rules` are its [`rule_requirements`], and the other arguments are those of
/// [`authorizers`](super::authorizers).
#[must_use]
pub fn requirements<'a>(
    settings: &'a JwtAuthentication,
    of_rules: Vec<&'a JwtRequirement>,
    filters: &[&'a Filter],
    call: &Call<'_>,
    virtual_host: Option<&str>,
) -> Requirements<'a> {
    if !is_turned_on(&settings.name, filters, call, virtual_host) {
        return Requirements::Off;
    }
    let mut of_routes = vec![];
    for &filter in filters {
        if let Action::RouteRequirement(own) = &filter.action
            && own.name == settings.name
            && !is_of_other_host(own.virtual_host.as_deref(), call, virtual_host)
        {
            of_routes.push((filter, own));
        }
    }
    // The most specific level decides, and within a level the last patch.
    of_routes.sort_by_key(|(filter, _)| filter.level);
    let mut all = vec![];
    for (filter, own) in of_routes.into_iter().rev() {
        if let Some(name) = &own.requirement {
            let Some(named) = settings.named_requirements.get(name) else { return Requirements::Unknown(name) };
            all.push(named);
        }
        if !is_in_doubt(filter, call) {
            return Requirements::All(all);
        }
    }
    all.extend(of_rules);
    Requirements::All(all)
}

/// Returns what the rules of a filter require of a request, whatever its route.
#[must_use]
pub fn rule_requirements<'a>(settings: &'a JwtAuthentication, call: &Call<'_>) -> Vec<&'a JwtRequirement> {
    let written = call.head.path_and_query().0;
    let matches = |rule: &RequirementRule, path: &str| rule.path.matches(path) && call.meets(&rule.conditions);
    if has_one_reading(written) {
        let first = settings.rules.iter().find(|rule| matches(rule, written));
        return Vec::from_iter(first.map(|rule| &rule.requirement));
    }
    let normal = call.value(&Property::Path).unwrap_or(written.into());
    // As for authorizers, no rule exempts such a path.
    let demanding = || settings.rules.iter().filter(|rule| rule.requirement != JwtRequirement::Nothing);
    let firsts = [written, &*normal].map(|path| demanding().find(|rule| matches(rule, path)));
    let mut all: Vec<_> = firsts.into_iter().flatten().map(|rule| &rule.requirement).collect();
    all.dedup();
    all
}
