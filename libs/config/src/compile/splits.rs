//! The splits that the local cluster publishes for an exported service: for each port, the destinations of its default route,
//! if a rollout manages that route, or else the versions in the status of its Rollout.

mod default_route;

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    model::{Endpoint, Routing, WeightedDestination},
    name::ServiceName,
    request::route::destination_port,
    rollout::Tool,
    split::{MAX_ATTRIBUTES, MAX_PARTS, MAX_SPLITS, MAX_ZONES, Part, PartZone, Split},
    statement::Port,
};

use super::{
    Resources,
    finding::{Finding, Kind},
    inputs::rollouts,
    internal::local_endpoints,
    service::compiled_service::{CompiledService, Services},
    statements::is_ignored_label,
};
use crate::resource::rollout::{POD_HASH_LABEL, Rollout};

/// An exported service, with what its parts are looked up in.
pub(super) struct Splitter<'a> {
    pub(super) service: &'a CompiledService,
    /// Its routes for all callers, after [`managed::adapt`](super::routing::managed::adapt).
    pub(super) routing: Option<&'a Routing>,
    pub(super) services: &'a Services,
    pub(super) resources: &'a Resources,
}

impl Splitter<'_> {
    /// Returns the splits. A port whose split cannot be published has a finding instead.
    pub(super) fn splits(&self, findings: &mut Vec<Finding>) -> Vec<Split> {
        let Some(draft) = self.service.draft.as_ref().filter(|_| self.service.is_exported()) else { return vec![] };
        let rollout = draft.rollouts.called.first().and_then(|object| rollouts::of(object));
        let mut splits = Vec::<Split>::new();
        let mut faults = BTreeSet::new();
        for port in &draft.ports {
            let Some(parts) = self.parts_of(port, rollout) else { continue };
            match parts {
                Err(fault) => drop(faults.insert(fault)),
                Ok(parts) => match splits.iter().position(|split| split.parts == parts) {
                    Some(index) => splits.get_mut(index).into_iter().for_each(|split| split.ports.extend([port.port])),
                    None if splits.len() < MAX_SPLITS => splits.push(Split { ports: [port.port].into(), parts }),
                    None => drop(faults.insert(format!("its ports have more than {MAX_SPLITS} different splits"))),
                },
            }
        }
        for fault in faults {
            let reason = format!(
                "{fault}, so other clusters do not follow the weights of its rollout, and call the pods that its Service \
                 selects"
            );
            findings.extend(draft.export_locations.iter().map(|at| at.finding(Kind::NotExported, reason.clone())));
        }
        splits
    }

    /// Returns the parts of a port. `None`: no rollout divides its requests.
    fn parts_of(&self, port: &Port, rollout: Option<&Rollout>) -> Option<Result<Vec<Part>, String>> {
        let name = &self.service.service.name;
        let is_flagger = rollout.is_some_and(|rollout| rollout.tool == Tool::Flagger);
        match self.routing.and_then(|routing| default_route::of(routing, port, name, is_flagger)) {
            Some(destinations) => Some(self.parts(destinations, port.port)),
            // The route of a Rollout may be for an ingress alone. The ingresses of other clusters then still need its weights.
            None => rollout.filter(|one| !one.versions.is_empty()).map(|one| Ok(self.versions(one, port.port))),
        }
    }

    /// Returns a part for each version to which a Rollout has given a weight.
    fn versions(&self, rollout: &Rollout, port: u16) -> Vec<Part> {
        let service = &self.service.service.name;
        let part = |(hash, weight): &(String, u32)| {
            let labels = [(POD_HASH_LABEL.to_owned(), hash.clone())].into();
            let zones = self.zones(service, port, &labels);
            Part { service: service.clone(), port: None, labels, weight: *weight, zones }
        };
        rollout.versions.iter().map(part).collect()
    }

    fn parts(&self, destinations: &[WeightedDestination], port: u16) -> Result<Vec<Part>, String> {
        if destinations.len() > MAX_PARTS {
            return Err(format!("its route has more than {MAX_PARTS} destinations"));
        }
        destinations.iter().filter(|to| to.error.is_none()).map(|to| self.part(to, port)).collect()
    }

    fn part(&self, to: &WeightedDestination, called: u16) -> Result<Part, String> {
        let name = &to.service;
        // An export must not open the Services of another team to other clusters.
        let is_own = name.namespace() == self.service.service.name.namespace();
        let service = self.services.get(name).filter(|service| is_own && !service.is_external());
        let service =
            service.ok_or_else(|| format!("its route leads to {name}, which is no Service of its namespace"))?;
        let port = destination_port(to, &service.service.to_service(), called)?;
        let subset = to.subset.as_ref().and_then(|subset| service.routing()?.general.subset(subset));
        let labels = subset.map(|subset| subset.labels.clone()).unwrap_or_default();
        if labels.len() > MAX_ATTRIBUTES {
            return Err(format!("a subset of {name} has more than {MAX_ATTRIBUTES} labels"));
        }
        let zones = self.zones(name, port, &labels);
        let part =
            Part { service: name.clone(), port: (port != called).then_some(port), labels, weight: to.weight, zones };
        Ok(self.as_subset(&part, service, called).unwrap_or(part))
    }

    /// Returns the usable endpoints of a service that have a port and some labels.
    fn zones(&self, name: &ServiceName, port: u16, labels: &BTreeMap<String, String>) -> Vec<PartZone> {
        let endpoints = local_endpoints(self.resources, name);
        let is_member = |endpoint: &&Endpoint| {
            endpoint.state.is_usable()
                && endpoint.targets.contains_key(&port)
                && labels.iter().all(|(label, value)| endpoint.labels.get(label) == Some(value))
        };
        by_zone(endpoints.iter().filter(is_member))
    }

    /// Returns a part as a subset of the exported service, if its Service only selects some of the same pods. Gateways and
    /// sidecars of earlier releases know no parts, and the stable pods may have had their sidecars for long.
    fn as_subset(&self, part: &Part, service: &CompiledService, called: u16) -> Option<Part> {
        let whole = self.service.draft.as_ref().filter(|whole| !whole.selector.is_empty())?;
        let own = service.draft.as_ref()?;
        let is_narrower = whole.selector.iter().all(|(label, value)| own.selector.get(label) == Some(value));
        let has_same_target = own.targets.get(&part.port.unwrap_or(called)) == whole.targets.get(&called);
        let mut labels = own.selector.clone();
        labels.retain(|label, _| !whole.selector.contains_key(label));
        labels.extend(part.labels.clone());
        let subset = Part { service: self.service.service.name.clone(), port: None, labels, ..part.clone() };
        (is_narrower && has_same_target && subset.labels.len() <= MAX_ATTRIBUTES).then_some(subset)
    }
}

fn by_zone<'a>(endpoints: impl Iterator<Item = &'a Endpoint>) -> Vec<PartZone> {
    let mut zones = BTreeMap::<&str, PartZone>::new();
    for endpoint in endpoints {
        let zone = zones.entry(&endpoint.locality.zone).or_insert_with(|| {
            let labels = endpoint.labels.clone().into_iter().filter(|(label, _)| !is_ignored_label(label));
            PartZone {
                zone: endpoint.locality.zone.clone(),
                labels: labels.take(MAX_ATTRIBUTES).collect(),
                identities: BTreeSet::new(),
                usable: 0,
            }
        });
        zone.labels.retain(|label, value| endpoint.labels.get(label) == Some(value));
        zone.usable = zone.usable.saturating_add(1);
        if zone.identities.len() < MAX_ATTRIBUTES {
            zone.identities.insert(endpoint.identity.clone());
        }
    }
    zones.into_values().take(MAX_ZONES).collect()
}
