//! The order of inserted filters among the security checks.
//!
//! Patches name the filter before or behind which they insert another. So the order is found as Istio finds it: by applying
//! the patches, one by one, to a list that has the names of Istio's own filters.

use std::cmp::Reverse;

use crate::model::filter::{Action, ExtensionPhase, Filter, Placement};

/// Istio's filters by the ends of their names, each with the phase of a filter that stands right before it.
const BUILT_IN: [(&str, Phase); 11] = [
    ("metadata_exchange", Phase::First),
    ("ext_authz", Phase::First),
    ("jwt_authn", Phase::Authentication),
    ("istio_authn", Phase::Authorization),
    ("rbac", Phase::Authorization),
    ("grpc_stats", Phase::Last),
    ("alpn", Phase::Last),
    ("fault", Phase::Last),
    ("cors", Phase::Last),
    ("stats", Phase::Last),
    (ROUTER, Phase::Last),
];
const ROUTER: &str = "router";

/// The places among the security checks at which a script can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Before the authorizers of CUSTOM policies.
    First,
    /// Before tokens are verified.
    Authentication,
    /// Before the DENY and ALLOW policies.
    Authorization,
    /// Behind all policies.
    Last,
}

/// A filter that runs before routing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// When it is due.
    pub phase: Phase,
    /// The position of its filter in the chain.
    pub filter: usize,
}

#[derive(Clone, Copy)]
enum Entry<'a> {
    BuiltIn(&'static str, Phase),
    Inserted(&'a str, usize),
}

/// Returns true if a filter must run at its own place, because it passes data to other filters or reads theirs.
pub(super) fn is_ordered(action: &Action) -> bool {
    match action {
        Action::Authorize(own) => own.enabled_by.is_some(),
        _ => matches!(action, Action::Script(_) | Action::Authenticate(_) | Action::Decompress(_)),
    }
}

/// Returns the steps in their order.
pub(super) fn steps(filters: &[Filter]) -> Vec<Step> {
    let mut steps = vec![];
    let mut phase = Phase::Last;
    for entry in chain_of_istio(filters).into_iter().rev() {
        match entry {
            Entry::BuiltIn(_, before) => phase = before,
            Entry::Inserted(_, filter) => steps.push(Step { phase, filter }),
        }
    }
    let action = |step: &Step| filters.get(step.filter).map(|filter| &filter.action);
    let keeps_place = |step: &Step| action(step).is_some_and(is_ordered);
    if !steps.iter().any(keeps_place) {
        return early_authorizers(filters);
    }
    // Authorizers behind the last ordered filter are asked after routing, as they are without such filters.
    let late = steps.iter().take_while(|step| step.phase == Phase::Last && !keeps_place(step)).count();
    steps.drain(..late);
    steps.reverse();
    for step in &mut steps {
        if !keeps_place(step) && matches!(action(step), Some(Action::Authorize(own)) if own.precedes_policies) {
            step.phase = step.phase.min(Phase::Authentication);
        }
    }
    steps.sort_by_key(|step| step.phase);
    steps
}

/// Without ordered filters, an authorizer has one of two places: before all policies, or after routing.
fn early_authorizers(filters: &[Filter]) -> Vec<Step> {
    let is_early = |filter: &Filter| matches!(&filter.action, Action::Authorize(own) if own.precedes_policies);
    let early = filters.iter().enumerate().filter(|(_, filter)| is_early(filter));
    early.map(|(filter, _)| Step { phase: Phase::First, filter }).collect()
}

fn chain_of_istio(filters: &[Filter]) -> Vec<Entry<'_>> {
    let placed = filters.iter().enumerate().filter_map(|(index, filter)| match &filter.action {
        Action::Script(own) => Some((Entry::Inserted(&own.name, index), &own.placement)),
        Action::Authenticate(own) => Some((Entry::Inserted(&own.name, index), &own.placement)),
        Action::Decompress(own) => Some((Entry::Inserted(&own.name, index), &own.placement)),
        Action::Authorize(own) => Some((Entry::Inserted(&own.name, index), &own.placement)),
        _ => None,
    });
    let mut placed: Vec<_> = placed.collect();
    // Extensions come first, by priority. The patches keep their order.
    placed.sort_by_key(|(_, placement)| match placement {
        Placement::Extension { priority, .. } => Reverse(Some(*priority)),
        _ => Reverse(None),
    });
    let mut chain: Vec<_> = BUILT_IN.into_iter().map(|(name, phase)| Entry::BuiltIn(name, phase)).collect();
    for (entry, placement) in placed {
        let position = match placement {
            Placement::First => Some(0),
            Placement::Before(name) => position_of(&chain, name),
            Placement::After(name) => position_of(&chain, name).map(|position| position + 1),
            Placement::Last => None,
            Placement::Extension { phase, .. } => position_of(&chain, following(*phase)),
        };
        // Istio skips a patch whose anchor is missing. Here the anchor may be a filter that has no place in this list.
        let router = chain.len() - 1;
        chain.insert(position.unwrap_or(router).min(router), entry);
    }
    chain
}

/// Returns Istio's filter behind the extensions of a phase.
fn following(phase: ExtensionPhase) -> &'static str {
    match phase {
        ExtensionPhase::Authn => "jwt_authn",
        ExtensionPhase::Authz => "rbac",
        ExtensionPhase::Stats => "grpc_stats",
        ExtensionPhase::Unspecified => "alpn",
    }
}

/// An inserted filter counts before one of Istio's with the same name, which exists only if a policy asks for it.
fn position_of(chain: &[Entry<'_>], name: &str) -> Option<usize> {
    let end = name.rsplit('.').next().unwrap_or(name);
    let inserted = chain.iter().position(|entry| matches!(entry, Entry::Inserted(own, _) if *own == name));
    inserted.or_else(|| chain.iter().position(|entry| matches!(entry, Entry::BuiltIn(own, _) if *own == end)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::model::filter::{Level, Script};

    fn order(placements: Vec<(&str, Placement)>) -> Vec<(String, Phase)> {
        let filter = |(name, placement): (&str, Placement)| Filter {
            origin: name.into(),
            labels: BTreeMap::new(),
            directions: vec![],
            level: Level::Listener,
            conditions: vec![],
            action: Action::Script(Box::new(Script {
                name: name.into(),
                placement,
                source: None,
                named_sources: BTreeMap::new(),
                limits: Default::default(),
            })),
            is_fallback: false,
        };
        let filters: Vec<_> = placements.into_iter().map(filter).collect();
        steps(&filters).into_iter().map(|step| (filters[step.filter].origin.clone(), step.phase)).collect()
    }

    fn names(placements: Vec<(&str, Placement)>) -> String {
        order(placements).into_iter().map(|(name, _)| name).collect()
    }

    #[test]
    fn the_anchor_of_a_patch_gives_the_phase() {
        let before = |name: &str| Placement::Before(format!("envoy.filters.http.{name}"));
        let after = |name: &str| Placement::After(format!("envoy.filters.http.{name}"));
        for (placement, phase) in [
            (Placement::First, Phase::First),
            (before("ext_authz"), Phase::First),
            (after("ext_authz"), Phase::Authentication),
            (before("jwt_authn"), Phase::Authentication),
            (after("jwt_authn"), Phase::Authorization),
            (before("rbac"), Phase::Authorization),
            (after("rbac"), Phase::Last),
            (after("router"), Phase::Last),
            (before("local_ratelimit"), Phase::Last),
        ] {
            assert_eq!(order(vec![("a", placement.clone())]), [("a".into(), phase)], "{placement:?}");
        }
    }

    #[test]
    fn patches_apply_one_by_one() {
        assert_eq!(names(vec![("a", Placement::First), ("b", Placement::First)]), "ba");
        assert_eq!(names(vec![("a", Placement::Last), ("b", Placement::Last)]), "ab");
        assert_eq!(
            names(vec![("a", Placement::First), ("b", Placement::Last), ("c", Placement::After("a".into()))]),
            "acb"
        );
    }

    #[test]
    fn extensions_go_by_phase_and_then_by_priority() {
        let extension = |phase, priority| Placement::Extension { phase, priority };
        let placements = vec![
            ("e", Placement::Last),
            ("d", extension(ExtensionPhase::Unspecified, 9)),
            ("b", extension(ExtensionPhase::Authn, -1)),
            ("c", extension(ExtensionPhase::Stats, 0)),
            ("a", extension(ExtensionPhase::Authn, 5)),
        ];
        assert_eq!(names(placements), "abcde");
    }
}
