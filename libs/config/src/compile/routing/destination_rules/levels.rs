//! Merges the levels of a DestinationRule. Each field of a subset's policy takes the place of the rule's. The settings of
//! a port inherit nothing.

use std::collections::BTreeSet;

use isthmus_mesh::model::TrafficPolicy;

use super::settings;
use crate::resource::istio::destination_rule::TrafficPolicy as Spec;

/// A policy as it is written, with the object that has it.
#[derive(Clone, Copy)]
pub(super) struct Level<'a> {
    pub(super) spec: &'a Spec,
    pub(super) object: &'a str,
    pub(super) namespace: &'a str,
}

/// Returns the policy of the levels, of which later ones are more specific.
pub(super) fn merge(levels: &[Level<'_>]) -> TrafficPolicy {
    let all = levels.iter().flat_map(|level| &level.spec.port_level_settings);
    let ports: BTreeSet<u16> = all.filter_map(|settings| Some(settings.port?.number)).collect();
    let ports = ports.into_iter().map(|port| (port, for_port(levels, Some(port)))).collect();
    TrafficPolicy { ports, ..for_port(levels, None) }
}

fn for_port(levels: &[Level<'_>], port: Option<u16>) -> TrafficPolicy {
    let mut policy = TrafficPolicy::default();
    for Level { spec, object, namespace } in levels {
        match spec.port_level_settings.iter().find(|settings| settings.port.is_some_and(|own| Some(own.number) == port))
        {
            Some(of_port) => {
                // A port has no fields for these three.
                settings::apply(&mut policy, spec, object, namespace);
                let TrafficPolicy { retry_budget, tunnel, proxy_protocol, .. } = policy;
                policy = TrafficPolicy { retry_budget, tunnel, proxy_protocol, ..TrafficPolicy::default() };
                settings::apply(&mut policy, &of_port.policy(), object, namespace);
            }
            None => settings::apply(&mut policy, spec, object, namespace),
        }
        policy.origin = (*object).to_owned();
    }
    policy
}
