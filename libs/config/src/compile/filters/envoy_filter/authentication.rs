//! Translates Envoy's filter `jwt_authn` and its settings for routes.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_mesh::{
    jwt::JwtRule,
    model::filter::{Action, JwtAuthentication, JwtRequirement, RequirementRule, RouteRequirement, Switch},
};

use super::{
    clusters::Clusters,
    jwt_provider, matching,
    node::{Node, Translated},
    placement, switches,
};

/// Providers of a filter. Each list of audiences for a provider counts again, because it has a cache of its own.
const MAX_PROVIDERS: usize = 64;
/// Parts of one requirement. Each may cost a request the check of a signature.
const MAX_PARTS: usize = 64;
/// Levels of one requirement. Proxies refuse JSON that is nested very deeply.
const MAX_DEPTH: usize = 8;
const MAX_RULES: usize = 1024;
/// The position of the set that has all providers. Their headers are removed from requests even if no rule names them.
const ALL_PROVIDERS: usize = 0;

pub(super) fn filter(patch: &Node<'_>, name: String, config: &Node<'_>, clusters: &Clusters<'_>) -> Translated<Action> {
    config.ignore(&["stat_prefix"]);
    let mut providers = Providers::new(&config.get("providers"), clusters)?;
    let mut named_requirements = BTreeMap::new();
    for (key, written) in config.get("requirement_map").entries()? {
        named_requirements.insert(key, providers.requirement(&written)?);
    }
    let written_rules = config.get("rules");
    if written_rules.each(|_| Ok(()))?.len() > MAX_RULES {
        return written_rules.refuse(format!("a filter may have {MAX_RULES} rules; remove some"));
    }
    let rules = written_rules.each(|written| rule(written, &named_requirements, &mut providers))?;
    Ok(Action::Authenticate(Arc::new(JwtAuthentication {
        name,
        placement: placement::of(patch)?,
        provider_sets: providers.sets,
        rules,
        named_requirements,
        bypasses_preflight: config.get("bypass_cors_preflight").flag_or(false)?,
        hides_reason: config.get("strip_failure_response").flag_or(false)?,
    })))
}

/// Translates a `PerRouteConfig`. As in Envoy, even its `disabled` turns the filter on, which then only removes the
/// headers that its providers set.
pub(super) fn of_route(patch: &Node<'_>, name: String, config: &Node<'_>) -> Translated<[Action; 2]> {
    let requirement = config.get("requirement_name").optional(Node::text)?;
    if requirement.is_some() == config.get("disabled").flag_or(false)? {
        config.refuse_unread()?;
        return config.refuse("write either requirement_name or disabled: true");
    }
    let virtual_host = switches::virtual_host(patch)?;
    let switch = Switch { name: name.clone(), is_enabled: true, virtual_host: virtual_host.clone() };
    Ok([Action::RouteRequirement(RouteRequirement { name, requirement, virtual_host }), Action::Switch(switch)])
}

fn rule(
    written: &Node<'_>,
    named: &BTreeMap<String, JwtRequirement>,
    providers: &mut Providers,
) -> Translated<RequirementRule> {
    let name = written.get("requirement_name");
    let requirement = match name.optional(Node::text)?.map(|name| named.get(&name)) {
        None => providers.requirement(&written.get("requires"))?,
        Some(Some(requirement)) => requirement.clone(),
        Some(None) => return name.refuse("requirement_map has no such entry; add it, or correct the name"),
    };
    let requests = written.get("match");
    Ok(RequirementRule { path: matching::path(&requests)?, conditions: matching::beside_path(&requests)?, requirement })
}

/// The providers of a filter, and the sets of them that its requirements have named so far.
struct Providers {
    by_name: BTreeMap<String, JwtRule>,
    sets: Vec<Vec<JwtRule>>,
    /// The positions of the sets of one provider, by its name and the audiences that replace its own.
    positions: BTreeMap<(String, Vec<String>), usize>,
    /// The parts of the current requirement.
    parts: usize,
}

impl Providers {
    fn new(written: &Node<'_>, clusters: &Clusters<'_>) -> Translated<Self> {
        let entries = written.entries()?;
        if !(1..=MAX_PROVIDERS).contains(&entries.len()) {
            return written.refuse(format!("write 1 to {MAX_PROVIDERS} providers, or use a RequestAuthentication"));
        }
        let mut by_name = BTreeMap::new();
        for (name, provider) in entries {
            by_name.insert(name, jwt_provider::translate(&provider, clusters)?);
        }
        let sets = vec![by_name.values().cloned().collect()];
        Ok(Self { by_name, sets, positions: BTreeMap::new(), parts: 0 })
    }

    fn requirement(&mut self, written: &Node<'_>) -> Translated<JwtRequirement> {
        self.parts = 0;
        self.part(written, 1)
    }

    /// Reads only the first kind of requirement that is written, so that a second one refuses the object.
    fn part(&mut self, written: &Node<'_>, depth: usize) -> Translated<JwtRequirement> {
        self.parts += 1;
        if self.parts > MAX_PARTS || depth > MAX_DEPTH {
            return written
                .refuse(format!("a requirement may have {MAX_PARTS} parts on {MAX_DEPTH} levels; simplify it"));
        }
        let field = |name: &str| Some(written.get(name)).filter(|field| !field.is_absent());
        if let Some(provider) = field("provider_name") {
            self.token(&provider, provider.text()?, vec![])
        } else if let Some(both) = field("provider_and_audiences") {
            let provider = both.get("provider_name");
            self.token(&provider, provider.text()?, both.get("audiences").each(Node::text)?)
        } else if let Some(list) = field("requires_all") {
            Ok(JwtRequirement::All(items(&list)?.each(|item| self.part(item, depth + 1))?))
        } else if let Some(list) = field("requires_any") {
            self.any(&items(&list)?, depth + 1)
        } else if field("allow_missing").is_some() {
            Ok(JwtRequirement::AllowMissing(Box::new(JwtRequirement::Token(ALL_PROVIDERS))))
        } else if field("allow_missing_or_failed").is_some() {
            self.each_optional(written)
        } else if written.peek(|written| written.entries().map(|entries| entries.is_empty()))? {
            Ok(JwtRequirement::Nothing)
        } else {
            written.refuse_unread()?;
            written.refuse("its fields are empty; write provider_name, or {} for requests that need no token")
        }
    }

    /// Among alternatives, `allow_missing` and `allow_missing_or_failed` say when the failure of all others is forgiven.
    fn any(&mut self, list: &Node<'_>, depth: usize) -> Translated<JwtRequirement> {
        let mut allows_failed = false;
        let mut allows_missing = false;
        let mut others = vec![];
        list.each(|item| {
            if !item.get("allow_missing_or_failed").is_absent() {
                allows_failed = true;
            } else if !item.get("allow_missing").is_absent() {
                allows_missing = true;
            } else {
                others.push(self.part(item, depth)?);
            }
            Ok(())
        })?;
        let any = if others.is_empty() { JwtRequirement::Token(ALL_PROVIDERS) } else { JwtRequirement::Any(others) };
        Ok(if allows_failed {
            JwtRequirement::AllowFailed(Box::new(any))
        } else if allows_missing {
            JwtRequirement::AllowMissing(Box::new(any))
        } else {
            any
        })
    }

    /// Tries each provider by itself, so that a bad token does not keep a good one from setting its headers.
    fn each_optional(&mut self, written: &Node<'_>) -> Translated<JwtRequirement> {
        let names: Vec<_> = self.by_name.keys().cloned().collect();
        self.parts += names.len();
        let mut all = vec![];
        for name in names {
            all.push(JwtRequirement::AllowFailed(Box::new(self.token(written, name, vec![])?)));
        }
        Ok(JwtRequirement::All(all))
    }

    fn token(&mut self, written: &Node<'_>, name: String, audiences: Vec<String>) -> Translated<JwtRequirement> {
        let Some(provider) = self.by_name.get(&name) else {
            return written.refuse("the filter has no such provider; add it, or correct the name");
        };
        let next = self.sets.len();
        let position = *self.positions.entry((name, audiences.clone())).or_insert(next);
        if position > MAX_PROVIDERS {
            return written
                .refuse(format!("a filter may name {MAX_PROVIDERS} pairs of provider and audiences; remove some"));
        }
        if position == next {
            let audiences = if audiences.is_empty() { provider.audiences.clone() } else { audiences };
            self.sets.push(vec![JwtRule { audiences, ..provider.clone() }]);
        }
        Ok(JwtRequirement::Token(position))
    }
}

/// Returns the requirements of `requires_any` or `requires_all`. An empty list would let every request pass.
fn items<'a>(group: &Node<'a>) -> Translated<Node<'a>> {
    let list = group.get("requirements");
    if list.each(|_| Ok(()))?.is_empty() {
        return list.refuse("it is empty; list the requirements");
    }
    Ok(list)
}
