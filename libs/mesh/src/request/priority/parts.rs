//! Divides the priority of a remote cluster by that cluster's split, and picks the part of an attempt.

use std::{collections::BTreeSet, sync::Arc};

use super::{Priority, RemotePart};
use crate::{
    name::ServiceName,
    split::{Part, PartZone, Split},
};

/// The parts of one priority. The default has none.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Parts(Vec<WeightedPart>);

#[derive(Clone, Debug, PartialEq)]
struct WeightedPart {
    /// The ports of the service that it is a part of.
    ports: BTreeSet<u16>,
    /// Above 0.
    weight: u32,
    priority: Priority,
}

/// The parts of a priority that have failed one request, by index.
#[derive(Debug, Default)]
pub struct FailedParts {
    /// No application has answered there. They are used again only if all others have failed too.
    pub unanswered: Vec<usize>,
    /// Their gateway has refused the stream. They are not used again.
    pub refused: Vec<usize>,
}

impl Parts {
    /// Divides a priority of `service`. Parts without weight, or without a usable endpoint in the priority, are left out,
    /// so the others take their share.
    #[must_use]
    pub fn new(whole: &Priority, service: &ServiceName, splits: &[Split]) -> Self {
        let mut parts = vec![];
        for split in splits {
            for part in split.parts.iter().filter(|part| part.weight > 0) {
                let Some(priority) = narrow(whole, service, part) else { continue };
                parts.push(WeightedPart { ports: split.ports.clone(), weight: part.weight, priority });
            }
        }
        Self(parts)
    }

    /// Picks a part for a port by weight, and returns its index and its priority. `None`: the attempt goes to the whole
    /// priority, because the port has no parts or the gateway has refused them all.
    #[must_use]
    pub fn pick(&self, port: u16, failed: &FailedParts, random: u64) -> Option<(usize, &Priority)> {
        let of_port = self.0.iter().enumerate().filter(|(_, part)| part.ports.contains(&port));
        let allowed = of_port.filter(|(index, _)| !failed.refused.contains(index));
        let fresh = allowed.clone().filter(|(index, _)| !failed.unanswered.contains(index));
        by_weight(fresh, random).or_else(|| by_weight(allowed, random))
    }
}

fn by_weight<'a>(
    parts: impl Iterator<Item = (usize, &'a WeightedPart)> + Clone,
    random: u64,
) -> Option<(usize, &'a Priority)> {
    let total: u128 = parts.clone().map(|(_, part)| u128::from(part.weight)).sum();
    let mut remaining = (u128::from(random) * total) >> 64;
    for (index, part) in parts {
        let Some(rest) = remaining.checked_sub(part.weight.into()) else { return Some((index, &part.priority)) };
        remaining = rest;
    }
    None
}

/// Returns the priority of the endpoints that are in both `whole` and `part`, if any is usable.
fn narrow(whole: &Priority, service: &ServiceName, part: &Part) -> Option<Priority> {
    let mut selector = whole.selector.as_deref().cloned().unwrap_or_default();
    let is_selected = |zone: &&PartZone| {
        (selector.zone.is_empty() || selector.zone == zone.zone)
            && selector.labels.iter().all(|(name, value)| zone.labels.get(name) == Some(value))
    };
    let zones: Vec<_> = part.zones.iter().filter(is_selected).collect();
    let usable = zones.iter().map(|zone| zone.usable).fold(0, u32::saturating_add);
    if usable == 0 {
        return None;
    }
    selector.labels.extend(part.labels.clone());
    if part.service != *service || part.port.is_some() {
        selector.part = Some(RemotePart { service: part.service.clone(), port: part.port });
    }
    Some(Priority {
        selector: Some(Arc::new(selector)),
        usable,
        total: usable,
        identities: zones.iter().flat_map(|zone| &zone.identities).cloned().collect(),
        ..whole.clone()
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::{
        model::ClusterHealth,
        request::priority::{RemoteSelector, Scope},
    };

    fn whole(zone: &str) -> Priority {
        Priority {
            scope: Scope::Remote("west".parse().unwrap()),
            selector: Some(Arc::new(RemoteSelector { zone: zone.into(), ..RemoteSelector::default() })),
            endpoints: vec![],
            usable: 1,
            total: 1,
            share: 1.0,
            rtt_us: 0,
            identities: BTreeSet::new(),
            health: ClusterHealth::Healthy,
            limit: None,
            include_unready: false,
        }
    }

    /// Each part is given as its weight and its number of endpoints. The first one is in zone `z0`, and so on.
    fn parts(zone: &str, given: &[(u32, u32)]) -> Parts {
        let part = |(index, (weight, usable)): (usize, &(u32, u32))| Part {
            service: ServiceName::new("shop", &format!("cart-{index}")).unwrap(),
            port: None,
            labels: BTreeMap::new(),
            weight: *weight,
            zones: vec![PartZone {
                zone: format!("z{index}"),
                labels: BTreeMap::new(),
                identities: BTreeSet::new(),
                usable: *usable,
            }],
        };
        let split = Split { ports: [80].into(), parts: given.iter().enumerate().map(part).collect() };
        Parts::new(&whole(zone), &"shop/cart".parse().unwrap(), &[split])
    }

    fn picked(parts: &Parts, failed: &FailedParts, random: u64) -> Option<String> {
        let (_, priority) = parts.pick(80, failed, random)?;
        Some(priority.selector.as_ref()?.part.as_ref()?.service.name().to_owned())
    }

    #[test]
    fn a_part_that_has_failed_comes_last_and_a_refused_one_never() {
        let parts = parts("", &[(90, 1), (10, 1)]);
        let pick = |unanswered: &[usize], refused: &[usize]| {
            picked(&parts, &FailedParts { unanswered: unanswered.into(), refused: refused.into() }, 0)
        };
        assert_eq!(pick(&[], &[]).unwrap(), "cart-0");
        assert_eq!(pick(&[0], &[]).unwrap(), "cart-1");
        assert_eq!(pick(&[0], &[1]).unwrap(), "cart-0");
        assert_eq!(pick(&[], &[0, 1]), None);
        assert_eq!(parts.pick(81, &FailedParts::default(), 0), None, "the split is not for this port");
    }

    #[test]
    fn a_priority_of_one_zone_has_only_the_parts_in_that_zone() {
        assert_eq!(picked(&parts("z1", &[(90, 1), (10, 1)]), &FailedParts::default(), 0).unwrap(), "cart-1");
    }

    proptest! {
        #[test]
        fn the_parts_with_endpoints_share_all_requests_by_weight(
            given in prop::collection::vec((0u32..100, 0u32..3), 1..5),
        ) {
            const DRAWS: u64 = 200;
            let parts = parts("", &given);
            let weights: Vec<_> = given.iter().map(|(weight, usable)| f64::from(weight * usable.min(&1))).collect();
            let total = weights.iter().sum::<f64>().max(1.0);
            let draw = |number| picked(&parts, &FailedParts::default(), u64::MAX / DRAWS * number);
            let draws: Vec<_> = (0..DRAWS).filter_map(draw).collect();
            for (index, weight) in weights.iter().enumerate() {
                let count = draws.iter().filter(|name| **name == format!("cart-{index}")).count();
                prop_assert!((count as f64 - weight / total * DRAWS as f64).abs() <= 1.5);
                prop_assert!(*weight > 0.0 || count == 0);
            }
        }
    }
}
