//! Finds the workloads and ports of one namespace that are behind a waypoint. The policies of the namespace are compiled
//! again only if its plan changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_mesh::{
    mcs::PortProtocol,
    model::{
        ingress::{INGRESS_ACCOUNT, OwnGateways},
        security::waypoint::has_reserved_label,
    },
    name::{SYSTEM_NAMESPACE, ServiceName},
};

use super::targets::Lookup;
use crate::{
    compile::{
        SidecarState, Workload,
        finding::{Finding, Kind, join_names},
        gateway_api::status::{GATEWAY_LABEL, Status, StatusMap},
        inputs::{hosts, located::Located},
        waypoints::{Binding, Waypoint, are_of_namespace, selector_of},
    },
    resource::{
        Body,
        istio::waypoint::{NAMESPACE_LABEL, USE_LABEL},
        kubernetes::TargetPort,
    },
};

type Labels = BTreeMap<String, String>;

/// Service accounts, each as namespace and name.
pub(super) type Accounts = BTreeSet<(String, String)>;

/// Workloads that are behind a waypoint, because a Service of theirs is bound or they are themselves.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Bound {
    pub(super) waypoint: Arc<Waypoint>,
    pub(super) serves_ingress: bool,
    pub(super) labels: Labels,
    /// The labels that they lack.
    pub(super) without: &'static [&'static str],
    /// The target ports of each port of the Service; an empty set if their numbers are not known yet. `None`: the pods
    /// are bound, on all ports.
    pub(super) ports: Option<BTreeMap<u16, BTreeSet<u16>>>,
    /// The policies that target the Service.
    pub(super) policies: Vec<Located>,
    /// The names by which the Service is called.
    pub(super) services: BTreeSet<ServiceName>,
    /// The other services that its routes lead to.
    pub(super) destinations: BTreeSet<ServiceName>,
}

/// Returns the namespaces that may have a plan.
pub(super) fn namespaces<'a>(lookup: &Lookup<'a>) -> BTreeSet<&'a str> {
    let mut namespaces: BTreeSet<_> = lookup.waypoints.namespaces().collect();
    if lookup.waypoints.all().any(|waypoint| waypoint.is_for_pods) {
        namespaces.extend(lookup.workloads.namespace_names());
    }
    namespaces
}

pub(super) fn plan(namespace: &str, lookup: &Lookup<'_>) -> Vec<Bound> {
    let of_services = lookup.waypoints.bindings_in(namespace).filter_map(|binding| of_service(binding, lookup));
    let mut plan: Vec<_> = of_services.collect();
    if let Some(waypoint) = lookup.waypoints.pod_default(namespace) {
        // The pods of a Gateway are not behind the waypoint of their namespace.
        plan.push(of_pods(waypoint, Labels::new(), &[USE_LABEL, GATEWAY_LABEL]));
    }
    for waypoint in lookup.waypoints.all().filter(|one| one.is_for_pods && lookup.waypoints.admits(one, namespace)) {
        let home = waypoint.located.namespace();
        let mut labels = Labels::from([(USE_LABEL.to_owned(), waypoint.located.object.metadata.name.clone())]);
        if home == namespace {
            plan.push(of_pods(waypoint, labels.clone(), &[NAMESPACE_LABEL]));
        }
        labels.insert(NAMESPACE_LABEL.into(), home.into());
        // The policies of another namespace come only once a pod asks for them. Otherwise anybody could fill the policies
        // of all namespaces up to their limit.
        let is_named = lookup.workloads.in_namespace(namespace).is_some_and(|all| all.select(&labels).next().is_some());
        if home == namespace || is_named {
            plan.push(of_pods(waypoint, labels, &[]));
        }
    }
    plan
}

fn of_pods(waypoint: &Arc<Waypoint>, labels: Labels, without: &'static [&'static str]) -> Bound {
    Bound {
        waypoint: Arc::clone(waypoint),
        serves_ingress: false,
        labels,
        without,
        ports: None,
        policies: vec![],
        services: BTreeSet::new(),
        destinations: BTreeSet::new(),
    }
}

fn of_service(binding: &Binding, lookup: &Lookup<'_>) -> Option<Bound> {
    let labels = selector_of(&binding.located).filter(|labels| !has_reserved_label(labels))?;
    let numbers = |target: TargetPort| -> BTreeSet<u16> {
        match target {
            TargetPort::Number(number) => [number].into(),
            TargetPort::Name(name) => {
                let all = lookup.workloads.in_namespace(binding.located.namespace());
                let pods = all.into_iter().flat_map(|all| all.select(labels));
                pods.filter_map(|pod| pod.ports.get(&name).copied()).collect()
            }
        }
    };
    let mut ports = BTreeMap::new();
    match &binding.located.object.body {
        Body::Service(spec) => {
            let tcp = spec.ports.iter().filter(|port| port.protocol() == Some(PortProtocol::Tcp));
            ports.extend(tcp.map(|port| (port.port, numbers(port.target()))));
        }
        Body::ServiceEntry(spec) => {
            for port in &spec.ports {
                let target = if port.target_port == 0 { port.number } else { port.target_port };
                ports.insert(port.number, BTreeSet::from([target]));
            }
            // An entry without ports says nothing about the ports of its workloads.
            if ports.is_empty() {
                ports.insert(0, BTreeSet::new());
            }
        }
        _ => return None,
    }
    let services: BTreeSet<_> = hosts::services_of(&binding.located.object).into_iter().flatten().collect();
    let destinations = destinations(&services, binding.located.namespace(), lookup);
    Some(Bound {
        services,
        destinations,
        waypoint: Arc::clone(&binding.waypoint),
        serves_ingress: binding.serves_ingress,
        labels: labels.clone(),
        without: &[],
        ports: Some(ports),
        policies: binding.policies.clone(),
    })
}

/// Returns where the routes of a bound service lead. What another namespace routes for its own clients passes no waypoint.
fn destinations(names: &BTreeSet<ServiceName>, namespace: &str, lookup: &Lookup<'_>) -> BTreeSet<ServiceName> {
    let mut found = BTreeSet::new();
    for name in names {
        let Some(routing) = lookup.services.get(name).and_then(|service| service.routing()) else { continue };
        let objects = lookup.objects.of_service(name);
        for (caller, rules) in routing.all() {
            if caller.is_none_or(|caller| caller == namespace || !are_of_namespace(&rules.routes, caller, objects)) {
                found.extend(rules.routes.destinations().filter(|to| to.error.is_none()).map(|to| &to.service));
            }
        }
    }
    found.into_iter().filter(|name| !names.contains(*name)).cloned().collect()
}

/// Reports the bound workloads that have no proxy which could enforce the policies of their waypoint.
pub(super) fn unprotected(namespace: &str, plan: &[Bound], lookup: &Lookup<'_>) -> Vec<Finding> {
    let Some(workloads) = lookup.workloads.in_namespace(namespace) else { return vec![] };
    let mut by_waypoint = BTreeMap::<String, (&Located, BTreeSet<String>)>::new();
    for bound in plan.iter().filter(|bound| !bound.policies.is_empty() || !bound.waypoint.policies.is_empty()) {
        let is_unprotected = |workload: &&Workload| {
            (workload.is_outside_mesh() || workload.sidecar == SidecarState::Older)
                && bound.without.iter().all(|label| !workload.labels.contains_key(*label))
        };
        let located = &bound.waypoint.located;
        for workload in workloads.matching(&bound.labels).filter(is_unprotected) {
            let (_, names) = by_waypoint.entry(located.qualified_name()).or_insert_with(|| (located, BTreeSet::new()));
            names.insert(workload.id.to_string());
        }
    }
    let report = |(located, names): (&Located, BTreeSet<String>)| {
        let reason = format!(
            "{} of the namespace {namespace} are bound to it, and have no proxy that enforces its policies; add them to \
             the mesh, or upgrade their sidecars",
            join_names(names.iter())
        );
        located.finding(Kind::NotEnforced, "spec", reason)
    };
    by_waypoint.into_values().map(report).collect()
}

/// Returns the service accounts of the gateways that the mesh runs. In Istio, their calls pass no waypoint.
pub(super) fn ingresses(statuses: &StatusMap, own: &OwnGateways) -> Accounts {
    let mut accounts = Accounts::from([(SYSTEM_NAMESPACE.to_owned(), INGRESS_ACCOUNT.to_owned())]);
    for gateway in own.iter() {
        accounts.insert((gateway.namespace.to_owned(), gateway.service_account.clone()));
    }
    for (key, status) in statuses.with_prefix("Gateway/") {
        if let (Status::Gateway(gateway), Some(namespace)) = (status, key.split('/').nth(1)) {
            accounts.insert((namespace.to_owned(), gateway.deployment.name.clone()));
        }
    }
    accounts
}
