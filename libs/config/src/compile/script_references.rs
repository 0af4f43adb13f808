//! Checks the ports, routes and hosts that scripts name. A script is often a check, and one whose match has a misspelt name
//! silently never runs.
//!
//! The references are collected when the filters are compiled, and are looked up after every compilation. So a changed
//! service makes no script be compiled again.

mod lookup;

use std::collections::BTreeSet;

use isthmus_mesh::model::{
    StringMatch,
    filter::{Direction, Filter, Property},
};

use super::{
    compiled::Resources,
    finding::{Finding, Kind},
    inputs::{located::Located, location::Location, workloads::Workloads},
    service::compiled_service::Services,
};

/// Something that a script names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Name {
    /// A port of a service, as its clients call it.
    ServicePort(u16),
    /// A port on which an application listens.
    TargetPort(u16),
    /// A port of a Gateway, or on which its proxies listen.
    GatewayPort(u16),
    Route(String),
    Host(String, u16),
}

/// Names of which at least one must exist, with the finding if none does.
#[derive(Clone, Debug)]
pub(super) struct Reference {
    any_of: Vec<Name>,
    at: Location,
    reason: String,
}

impl Reference {
    /// Returns the ports and routes in the conditions of a filter.
    pub(super) fn of_match(located: &Located, filter: &Filter) -> Vec<Self> {
        let mut references = vec![];
        for condition in filter.conditions.iter().filter(|condition| !condition.is_negated) {
            let values: Vec<_> = condition.any_of.iter().filter_map(exact).collect();
            let written = values.join(" or ");
            let (any_of, reason): (Vec<_>, _) = match condition.property {
                Property::RouteName => (
                    values.iter().map(|name| Name::Route((*name).into())).collect(),
                    format!("its match names the route {written}, which does not exist; give an HTTP rule that name"),
                ),
                Property::Port | Property::TargetPort => {
                    let ports = values.iter().filter_map(|port| port.parse().ok());
                    let names =
                        |port| filter.directions.iter().map(move |it| port_name(&condition.property, *it, port));
                    let reason = format!(
                        "its match names port {written}, which nothing declares for such requests; write the port of the \
                         Service or Gateway, or the targetPort for an inbound listener"
                    );
                    (ports.flat_map(names).collect(), reason)
                }
                _ => continue,
            };
            if !any_of.is_empty() {
                references.push(Self { any_of, at: Location::new(located, "spec"), reason });
            }
        }
        references
    }

    /// Returns the host of a call in a line of a script. `None`: the cluster is not `outbound|PORT|SUBSET|HOST`.
    pub(super) fn of_call(located: &Located, cluster: &str, line: usize) -> Option<Self> {
        let ["outbound", port, _, host] = *cluster.split('|').collect::<Vec<_>>() else { return None };
        let name = Name::Host(host.trim_end_matches('.').to_ascii_lowercase(), port.parse().ok()?);
        let reason = format!(
            "line {line} of the script calls {host} at port {port}, which no Service or ServiceEntry has, so the call gets \
             503; write the full name of a Service, or add a ServiceEntry"
        );
        Some(Self { any_of: vec![name], at: Location::new(located, "spec"), reason })
    }
}

fn exact(value: &StringMatch) -> Option<&str> {
    if let StringMatch::Exact(text) = value { Some(text) } else { None }
}

fn port_name(property: &Property, direction: Direction, port: u16) -> Name {
    match direction {
        Direction::Ingress => Name::GatewayPort(port),
        Direction::Inbound if *property == Property::TargetPort => Name::TargetPort(port),
        Direction::Inbound | Direction::Outbound => Name::ServicePort(port),
    }
}

/// Returns a finding for each reference to something that the cluster does not have.
pub(super) fn check(
    references: &[&Reference],
    services: &Services,
    workloads: &Workloads,
    resources: &Resources,
) -> Vec<Finding> {
    // Without any service, the files that are analysed may only lack the objects.
    if references.is_empty() || services.is_empty() {
        return vec![];
    }
    let names: BTreeSet<_> = references.iter().flat_map(|reference| &reference.any_of).cloned().collect();
    let missing = lookup::missing(names, services, workloads, resources);
    let unresolved = references.iter().filter(|one| one.any_of.iter().all(|name| missing.contains(name)));
    unresolved.map(|one| one.at.finding(Kind::Unsupported, one.reason.clone())).collect()
}
