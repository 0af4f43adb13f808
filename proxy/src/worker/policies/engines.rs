//! Indexes each AuthorizationPolicy of a workload once, however many ports it is for.

use std::collections::BTreeMap;

use isthmus_mesh::{
    model::security::Applied,
    request::authorization::{Engine, TrustDomains},
};

use crate::config::Settings;

/// The indexed policies of a workload. Policies that are for the same ports form a group.
pub(super) struct Engines {
    groups: Vec<Engine>,
    /// Positions in `groups`. The key `None` has the group that is for all ports.
    by_port: BTreeMap<Option<u16>, Vec<usize>>,
}

impl Engines {
    pub(super) fn new(applied: &Applied<'_>, config: &Settings) -> Self {
        // A group only lends its indexes. The engine of a port decides, with the trust domains that it is given.
        let domains =
            TrustDomains { mesh: config.common.mesh.clone(), cluster: config.common.cluster.clone(), aliases: vec![] };
        Self::with_domains(applied, &domains)
    }

    fn with_domains(applied: &Applied<'_>, domains: &TrustDomains) -> Self {
        let mut engines = Self { groups: vec![], by_port: BTreeMap::new() };
        for (ports, policies) in applied.authorization_by_ports() {
            for port in ports.iter().copied().map(Some).chain(ports.is_empty().then_some(None)) {
                engines.by_port.entry(port).or_default().push(engines.groups.len());
            }
            engines.groups.push(Engine::new(policies, domains.clone()));
        }
        engines
    }

    /// Returns the groups that apply to a port. Ports with the same groups have the same policies.
    pub(super) fn groups_of(&self, port: Option<u16>) -> Vec<usize> {
        let own = port.and_then(|port| self.by_port.get(&Some(port)));
        self.by_port.get(&None).into_iter().chain(own).flatten().copied().collect()
    }

    /// Returns the engine of a port. `None` stands for the ports that no policy names.
    pub(super) fn of_port(&self, port: Option<u16>, domains: TrustDomains) -> Engine {
        let mut engine = Engine::new([], domains);
        for group in self.groups_of(port).into_iter().filter_map(|position| self.groups.get(position)) {
            engine.include(group);
        }
        engine
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::model::security::{Security, Target, Targeted, authorization::AuthorizationPolicy};

    use super::*;

    #[test]
    fn a_policy_is_indexed_once_and_applies_to_each_of_its_ports() {
        let denial = |name: &str, ports: &[u16]| Targeted {
            targets: vec![Target { ports: ports.to_vec(), ..Target::default() }],
            policy: AuthorizationPolicy::deny_all("shop", name),
        };
        let domains =
            TrustDomains { mesh: "mesh.local".parse().unwrap(), cluster: "east".parse().unwrap(), aliases: vec![] };
        let engines = |authorization| {
            let security = Security { authorization, ..Security::default() };
            Engines::with_domains(&Applied::new([&security], "shop", &BTreeMap::new()), &domains)
        };
        let mixed = engines(vec![denial("a", &[]), denial("b", &[80, 81]), denial("c", &[81, 80]), denial("d", &[81])]);
        assert_eq!(mixed.groups.len(), 3);
        assert_eq!([None, Some(80), Some(81)].map(|port| mixed.groups_of(port)), [vec![0], vec![0, 1], vec![0, 1, 2]]);
        let of_one_port = engines(vec![denial("a", &[80])]);
        assert_eq!([None, Some(80)].map(|port| of_one_port.of_port(port, domains.clone()).is_empty()), [true, false]);
    }
}
