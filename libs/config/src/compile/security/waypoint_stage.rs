//! Adds to the resource of a namespace its bindings to waypoints, and a copy of each policy that those waypoints have.

mod service_ports;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_mesh::{
    json_size::json_size,
    jwt::JwtRule,
    model::security::{
        Security, Target, Targeted,
        authorization::AuthorizationPolicy,
        waypoint::{Account, BoundPorts, Waypoints},
    },
};

use self::service_ports::{AddressTests, Outcome};
use super::{
    policies::MAX_BYTES,
    waypoint_plan::{Accounts, Bound},
};
use crate::{
    compile::{
        authorization,
        finding::{Finding, Kind},
        inputs::located::Located,
    },
    resource::{Body, istio::security::SecuritySpec},
};

/// The name of the denial that stands for policies that do not fit.
const TOO_LARGE: &str = "waypoint-policies-too-large";

/// Bytes of the field names around a policy and its targets.
const OVERHEAD: usize = 24;

/// The file and position of a policy.
type Place = (Arc<str>, usize);

/// A policy, apart from its targets.
enum Content {
    Authorization(AuthorizationPolicy, AddressTests),
    Jwt(Vec<JwtRule>),
}

impl Content {
    fn new(located: &Located) -> Option<Self> {
        let Body::Security(spec) = &located.object.body else { return None };
        let policy = match spec {
            SecuritySpec::Authorization(spec) => authorization::policy(&located.object.metadata, spec),
            SecuritySpec::Request(spec) => return Some(Self::Jwt(spec.rules())),
            SecuritySpec::Invalid(..) => authorization::replacement(located)?,
            SecuritySpec::Peer(_) => return None,
        };
        let tests = AddressTests::new(&policy);
        Some(Self::Authorization(policy, tests))
    }
}

struct TooLarge;

/// Adds the bindings and their policies to `own`. If they do not fit, the bound workloads deny everything, and the
/// findings say so.
pub(super) fn add(namespace: &str, plan: &[Bound], ingresses: &Accounts, own: &mut Security) -> Vec<Finding> {
    if plan.is_empty() {
        return vec![];
    }
    let room = MAX_BYTES.saturating_sub(json_size(&*own));
    let builder = Builder { namespace, room, contents: BTreeMap::new(), copies: BTreeMap::new() };
    match builder.build(plan, ingresses) {
        Ok(added) => {
            own.waypoints = added;
            vec![]
        }
        Err(TooLarge) => deny(namespace, plan, room, own),
    }
}

fn deny(namespace: &str, plan: &[Bound], room: usize, own: &mut Security) -> Vec<Finding> {
    let targets: Vec<_> = plan.iter().map(|bound| target(namespace, bound, &judged_ports(bound))).collect();
    let fits = json_size(&targets) <= room;
    let targets = if fits { targets } else { vec![Target::default()] };
    own.authorization.push(Targeted { targets, policy: AuthorizationPolicy::deny_all(namespace, TOO_LARGE) });
    let workloads = if fits { "that are bound to a waypoint" } else { "as a whole" };
    let reason = format!(
        "the workloads of {namespace} {workloads} deny all requests, because with the policies of waypoints those of the \
         namespace exceed {} MiB; use fewer policies, or bind fewer Services",
        MAX_BYTES >> 20
    );
    let waypoints: BTreeMap<_, _> = plan.iter().map(|one| (one.waypoint.located.qualified_name(), one)).collect();
    waypoints.values().map(|one| one.waypoint.located.finding(Kind::DeniesAll, "spec", reason.clone())).collect()
}

struct Builder<'a> {
    namespace: &'a str,
    /// The bytes that are left. They bound the work too.
    room: usize,
    contents: BTreeMap<Place, Option<Arc<Content>>>,
    /// The targets of each policy, by what its tests of the destination's address come to.
    copies: BTreeMap<(Place, Vec<Outcome>), Vec<Target>>,
}

impl Builder<'_> {
    fn build(mut self, plan: &[Bound], ingresses: &Accounts) -> Result<Waypoints, TooLarge> {
        let mut added = Waypoints {
            gateways: plan.iter().map(|bound| bound.waypoint.located.qualified_name()).collect(),
            ingresses: ingresses.iter().map(|(namespace, name)| Account { namespace, name }.into()).collect(),
            ..Waypoints::default()
        };
        self.reserve(json_size(&added))?;
        for bound in plan {
            for destination in &bound.destinations {
                self.reserve(json_size(&(destination, &bound.services)))?;
                added.routed_from.entry(destination.clone()).or_default().extend(bound.services.iter().cloned());
            }
            for located in bound.waypoint.policies.iter().chain(&bound.policies) {
                self.add_policy(located, bound)?;
            }
            let binding = self.binding(bound);
            self.reserve(json_size(&binding) + 1)?;
            added.bindings.extend(binding);
        }
        for ((place, outcomes), targets) in self.copies {
            match self.contents.get(&place).and_then(Option::as_deref) {
                Some(Content::Authorization(policy, _)) => {
                    added.authorization.push(Targeted { targets, policy: service_ports::apply(policy, &outcomes) });
                }
                Some(Content::Jwt(rules)) => added.jwt.push(Targeted { targets, policy: rules.clone() }),
                None => {}
            }
        }
        Ok(added)
    }

    /// Returns the ports of a binding. Callers count as the waypoint only on ports that are known to be the Service's.
    fn binding(&self, bound: &Bound) -> Option<BoundPorts> {
        let known: BTreeSet<u16> = bound.ports.iter().flat_map(BTreeMap::values).flatten().copied().collect();
        if bound.ports.is_some() && known.is_empty() {
            return None;
        }
        let account = Account { namespace: bound.waypoint.located.namespace(), name: &bound.waypoint.service_account };
        let target = exact_target(self.namespace, bound, &known);
        Some(BoundPorts { target, account: account.into(), serves_ingress: bound.serves_ingress })
    }

    fn add_policy(&mut self, located: &Located, bound: &Bound) -> Result<(), TooLarge> {
        let place = (Arc::clone(&located.file), located.index);
        let content = self.contents.entry(place.clone()).or_insert_with(|| Content::new(located).map(Arc::new));
        let Some(content) = content.clone() else { return self.reserve(1) };
        for (outcomes, target) in self.targets_by_outcomes(&content, bound)? {
            let key = (place.clone(), outcomes);
            let content_bytes = match &*content {
                _ if self.copies.contains_key(&key) => 0,
                Content::Authorization(policy, _) => json_size(&service_ports::apply(policy, &key.1)),
                Content::Jwt(rules) => json_size(rules),
            };
            self.reserve(OVERHEAD + content_bytes + json_size(&target))?;
            self.copies.entry(key).or_default().push(target);
        }
        Ok(())
    }

    /// Returns the targets of a policy, each with what the policy's tests of the address come to there.
    fn targets_by_outcomes(
        &mut self,
        content: &Content,
        bound: &Bound,
    ) -> Result<Vec<(Vec<Outcome>, Target)>, TooLarge> {
        let namespace = self.namespace;
        let on = |ports: &BTreeSet<u16>| exact_target(namespace, bound, ports);
        let (tests, ports) = match (content, &bound.ports) {
            (Content::Authorization(_, tests), Some(ports)) if !tests.is_empty() => (tests, ports),
            _ => return Ok(vec![(vec![], on(&judged_ports(bound)))]),
        };
        self.reserve(tests.len().saturating_mul(ports.len()))?;
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (port, targets) in ports {
            groups.entry(tests.outcomes(*port)).or_default().push(targets);
        }
        let shares_target_port = judged_ports(bound).len() < ports.values().map(BTreeSet::len).sum::<usize>();
        if groups.len() > 1 && shares_target_port {
            let each = ports
                .iter()
                .map(|(port, targets)| (tests.outcomes(*port), Target { service_port: Some(*port), ..on(targets) }));
            return Ok(each.collect());
        }
        Ok(groups.into_iter().map(|(outcomes, sets)| (outcomes, on(&union(&sets)))).collect())
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), TooLarge> {
        self.room = self.room.checked_sub(bytes).ok_or(TooLarge)?;
        Ok(())
    }
}

/// Returns the ports on which the policies of a binding apply. The empty set stands for all ports.
fn judged_ports(bound: &Bound) -> BTreeSet<u16> {
    union(&Vec::from_iter(bound.ports.iter().flat_map(BTreeMap::values)))
}

/// Joins target ports. If the number of one is not known it may be any, and the result is empty.
fn union(sets: &[&BTreeSet<u16>]) -> BTreeSet<u16> {
    if sets.iter().any(|ports| ports.is_empty()) {
        return BTreeSet::new();
    }
    sets.iter().copied().flatten().copied().collect()
}

fn target(namespace: &str, bound: &Bound, ports: &BTreeSet<u16>) -> Target {
    Target {
        namespace: Some(namespace.into()),
        labels: bound.labels.clone(),
        ports: ports.iter().copied().collect(),
        ..Target::default()
    }
}

/// Returns the target for the calls of the binding, without the pods whose own labels overrule the binding.
fn exact_target(namespace: &str, bound: &Bound, ports: &BTreeSet<u16>) -> Target {
    let without_labels = bound.without.iter().copied().map(String::from).collect();
    Target { without_labels, services: bound.services.clone(), ..target(namespace, bound, ports) }
}
