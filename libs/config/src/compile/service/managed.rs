//! Adapts the routes whose weights a rollout manages.
//!
//! A controller changes pods, selectors, subsets and weights in separate writes. In between, a destination may have a weight
//! and no endpoint. In any other route that is a mistake, which a 503 reveals. Here the other destinations take its share.

use std::sync::Arc;

use isthmus_mesh::{
    model::{WeightedDestination, missing_labels},
    name::ServiceName,
    rollout::Tool,
};

use super::compiled_service::{CompiledService, Services};
use crate::{compile::inputs::rollouts, resource::rollout::Rollout};

/// A destination that a rollout manages.
struct Managed {
    /// The service that clients call to reach the rollout's workload.
    whole: Option<ServiceName>,
    is_stable: bool,
    is_ready: bool,
    /// True if it takes all requests, although it has no weight, when no other destination is ready.
    is_spare: bool,
}

/// Marks the managed destinations of a route as parts, and moves the weight of those without a ready endpoint to the
/// others. Returns the index of each destination that has lost its weight, with the reason.
///
/// `called` is the service that the route is for; an ingress has none. `caller` is the namespace of the callers.
pub(crate) fn adapt(
    destinations: &mut [WeightedDestination],
    services: &Services,
    called: Option<&ServiceName>,
    caller: Option<&str>,
) -> Vec<(usize, String)> {
    let describe = |to: &WeightedDestination| Managed::new(to, services, called, caller);
    if !destinations.iter().any(|to| describe(to).is_some()) {
        return vec![];
    }
    let all: Vec<_> = destinations.iter().map(describe).collect();
    let is_split = all.iter().flatten().count() > 1;
    for (to, managed) in destinations.iter_mut().zip(&all) {
        let Some(Managed { whole: Some(whole), is_stable, .. }) = managed else { continue };
        // A route of another host to the canary alone is a preview, which the stable pods of another cluster must not serve.
        if is_split || *is_stable || called == Some(whole) {
            to.part_of = Some(Box::new(whole.clone()));
            to.is_stable_part = *is_stable;
        }
    }
    move_weights(destinations, &all)
}

fn move_weights(destinations: &mut [WeightedDestination], all: &[Option<Managed>]) -> Vec<(usize, String)> {
    let is_ready = |managed: &Option<Managed>| managed.as_ref().is_none_or(|managed| managed.is_ready);
    let is_spare = |managed: &Option<Managed>| managed.as_ref().is_some_and(|one| one.is_ready && one.is_spare);
    let has_heir = destinations.iter().zip(all).any(|(to, one)| to.weight > 0 && to.error.is_none() && is_ready(one));
    // With nothing ready the weights stay, and each request fails over or fails.
    if !has_heir && !all.iter().any(is_spare) {
        return vec![];
    }
    let mut emptied = vec![];
    for (index, (to, managed)) in destinations.iter_mut().zip(all).enumerate() {
        if !has_heir && is_spare(managed) {
            to.weight = 1;
        } else if to.weight > 0 && !is_ready(managed) {
            to.weight = 0;
            let subset = to.subset.as_ref().map(|subset| format!("subset {subset} of ")).unwrap_or_default();
            let reason = format!(
                "{subset}{} has no ready endpoint, so the other destinations take its share, as in every route that a \
                 rollout manages",
                to.service
            );
            emptied.push((index, reason));
        }
    }
    emptied
}

impl Managed {
    fn new(
        to: &WeightedDestination,
        services: &Services,
        called: Option<&ServiceName>,
        caller: Option<&str>,
    ) -> Option<Self> {
        let service = services.get(&to.service).filter(|_| to.error.is_none())?;
        let concerned = &service.draft.as_ref()?.rollouts;
        if concerned.has_managed_subsets && to.subset.is_some() {
            let is_ready = has_ready_endpoint(service, to, caller);
            return Some(Self { whole: Some(to.service.clone()), is_stable: false, is_ready, is_spare: true });
        }
        let object = concerned.part_of.as_ref()?;
        let rollout = rollouts::of(object)?;
        let calls_rollout = |name: &&ServiceName| {
            let draft = services.get(*name).and_then(|called| called.draft.as_ref());
            draft.is_some_and(|draft| draft.rollouts.called.iter().any(|one| Arc::ptr_eq(one, object) || one == object))
        };
        let is_stable = rollout.stable_service.as_deref() == Some(to.service.name());
        Some(Self {
            whole: called.filter(calls_rollout).cloned().or_else(|| named_service(rollout, to)),
            is_stable,
            is_ready: has_ready_endpoint(service, to, caller),
            // Argo Rollouts swaps the roles of its destinations. Flagger's canary without weight is always untested.
            is_spare: is_stable || rollout.tool == Tool::Argo,
        })
    }
}

fn named_service(rollout: &Rollout, part: &WeightedDestination) -> Option<ServiceName> {
    ServiceName::new(part.service.namespace(), rollout.service.as_ref()?).ok()
}

fn has_ready_endpoint(service: &CompiledService, to: &WeightedDestination, caller: Option<&str>) -> bool {
    let ready = &service.ready_labels;
    let Some(name) = &to.subset else { return !ready.is_empty() };
    let subset = service.routing().and_then(|routing| routing.for_caller(caller).subset(name));
    !ready.is_empty() && subset.is_some_and(|subset| missing_labels(&subset.labels, ready.iter()).is_none())
}
