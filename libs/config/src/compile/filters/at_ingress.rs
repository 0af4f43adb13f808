//! Limits the filters of a guard at the shared ingress to the requests of its Gateways.

use isthmus_mesh::{
    model::{
        StringMatch,
        filter::{Condition, Filter, Property},
        ingress::{Api, Ingress},
        security::internal::gateway_condition,
    },
    re2::Pattern,
};

use super::targets::is_for_shared_ingress;
use crate::{
    compile::{
        finding::{Finding, Kind},
        gateway_scope::{GatewayScope, Names, Traffic},
        ingress_owners,
        inputs::{dependencies::Reader, located::Located, root_namespaces::RootNamespaces},
    },
    resource::istio::{policy_target::TargetKind, waypoint},
};

/// The requests that a guard is for at the shared ingress.
#[derive(Default)]
pub(super) struct AtIngress {
    /// Those of the Gateways that it names.
    pub(super) named: Forms,
    /// Those of all Gateways of its namespace.
    pub(super) of_namespace: Forms,
    /// Says that it applies to the requests of other Gateways too.
    pub(super) overreach: Option<Finding>,
}

impl AtIngress {
    /// Returns `None` for an object that is not for the shared ingress.
    pub(super) fn new(located: &Located, roots: &RootNamespaces, reader: &Reader<'_>) -> Option<Self> {
        let selection = &located.object.guard()?.selection;
        if selection.target_refs.is_empty() || !is_for_shared_ingress(located) {
            return None;
        }
        let namespace = located.namespace();
        let targets: Vec<_> =
            selection.targets().filter(|(_, one)| one.known_kind() == Some(TargetKind::Gateway)).collect();
        let mut all: Vec<_> = reader.of_kind("Gateway", namespace).collect();
        all.retain(|gateway| waypoint::spec_of(&gateway.object).is_none());
        let mut named = all.clone();
        named.retain(|gateway| targets.iter().any(|(_, target)| target.name == gateway.object.metadata.name));
        if ingress_owners::have(located, roots.contains(namespace)) {
            let field = targets.into_iter().next().filter(|_| !named.is_empty()).map(|(field, _)| field);
            let finding = |field| located.finding(Kind::Unsupported, field, ingress_owners::APPLIES_TO_ALL.into());
            return Some(Self { overreach: field.map(finding).map(Finding::advice), ..Self::default() });
        }
        Some(Self { named: Forms::new(&named, reader), of_namespace: Forms::new(&all, reader), overreach: None })
    }
}

/// The further conditions of each form in which a filter is sent. The default is one form for all requests.
pub(super) struct Forms(Vec<Vec<Condition>>);

impl Default for Forms {
    fn default() -> Self {
        Self(vec![vec![]])
    }
}

impl Forms {
    /// Returns the form for the requests of these Gateways, and the form for an ingress before 0.6.0.
    fn new(gateways: &[&Located], reader: &Reader<'_>) -> Self {
        let key = |one: &&Located| Ingress::key_of(Api::GatewayApi, one.namespace(), &one.object.metadata.name);
        let current = gateway_condition(gateways.iter().map(key));
        let mut older = GatewayScope::new(gateways, reader).as_ref().map(conditions).unwrap_or_default();
        older.push(Condition { is_negated: true, ..current.clone() });
        Self(vec![vec![current], older])
    }

    /// Returns how many copies of a filter are sent.
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns a filter in each form. A proxy applies only one of them.
    pub(super) fn of(&self, filter: &Filter) -> Vec<Filter> {
        let with = |further: &Vec<Condition>| {
            let mut form = filter.clone();
            form.conditions.extend_from_slice(further);
            form
        };
        self.0.iter().map(with).collect()
    }
}

/// Returns one list of conditions for all ports, because a filter for each port could run a script twice.
fn conditions(scope: &GatewayScope) -> Vec<Condition> {
    let mut ports = vec![];
    let mut hosts = Names::default();
    for ((port, _), visitors) in scope.visitors.iter().filter(|((_, traffic), _)| *traffic == Traffic::Requests) {
        ports.push(*port);
        hosts.add(&visitors.hosts);
    }
    let other_ports = scope.other_ports(ports);
    let of_ports = (!other_ports.is_empty())
        .then(|| Condition { is_negated: true, ..Condition::equals(Property::Port, other_ports) });
    let of_hosts =
        hosts.listed().map(|hosts| Condition::new(Property::Host, hosts.iter().map(|host| host_match(host))));
    of_ports.into_iter().chain(of_hosts).collect()
}

fn host_match(host: &str) -> StringMatch {
    let Some(suffix) = host.strip_prefix('*') else { return StringMatch::Exact(host.to_owned()) };
    // A valid host name always gives a valid pattern. If it did not, the guard would have to see all requests.
    Pattern::new(&format!(".*{}", suffix.replace('.', "\\."))).map_or(StringMatch::Present, StringMatch::Regex)
}
