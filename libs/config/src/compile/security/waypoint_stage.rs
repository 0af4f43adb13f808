//! Adds to the resource of a namespace its bindings to waypoints, and a copy of each policy that those waypoints have.
//!
//! [`isthmus_core::model::security::waypoint`] says how both are marked.

mod earlier_proxies;
mod service_ports;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_core::{
    json_size::json_size,
    jwt::JwtRule,
    model::security::{
        Security, Target, Targeted,
        authorization::AuthorizationPolicy,
        waypoint::{Account, Binding, Mark},
    },
};

use self::{
    earlier_proxies::{Effects, Others},
    service_ports::{AddressTests, Outcome},
};
use super::{
    authorization,
    policies::MAX_BYTES,
    waypoint_plan::{Accounts, Bound},
};
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::local_objects::Located,
    },
    resource::{Body, istio::security::SecuritySpec},
};

/// The name of the denial that the bindings travel with. Only a proxy of an earlier release applies it.
const NEEDS_UPGRADE: &str = "waypoint-needs-newer-proxy";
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

    fn effects(&self) -> Effects {
        match self {
            Self::Authorization(policy, _) => Effects::of_policy(policy),
            Self::Jwt(_) => Effects::JWT,
        }
    }
}

struct TooLarge;

/// Adds the bindings and their policies to `own`. `mesh` has the policies of the root namespaces. If they do not fit, the
/// bound workloads deny everything, and the findings say so.
pub(super) fn add(
    namespace: &str,
    plan: &[Bound],
    ingresses: &Accounts,
    mesh: &Security,
    own: &mut Security,
) -> Vec<Finding> {
    if plan.is_empty() {
        return vec![];
    }
    let room = MAX_BYTES.saturating_sub(json_size(&*own));
    let others = Others::new(namespace, mesh, own);
    let builder = Builder { namespace, room, contents: BTreeMap::new(), copies: BTreeMap::new() };
    match builder.build(plan, ingresses, &others) {
        Ok(added) => {
            own.authorization.extend(added.authorization);
            own.jwt.extend(added.jwt);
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
    fn build(mut self, plan: &[Bound], ingresses: &Accounts, others: &Others) -> Result<Security, TooLarge> {
        let waypoints: BTreeSet<_> = plan.iter().map(|bound| bound.waypoint.located.qualified_name()).collect();
        let mut marks = vec![];
        for bound in plan {
            let mut effects = Effects::default();
            for located in bound.waypoint.policies.iter().chain(&bound.policies) {
                effects = effects.and(self.add_policy(located, bound)?);
            }
            let mut added = Vec::from_iter(self.binding(bound));
            let judged = target(self.namespace, bound, &judged_ports(bound));
            // An earlier proxy cannot tell that a pod lacks a label, so it would join the policies of two waypoints.
            let is_ambiguous = !bound.without.is_empty() && waypoints.len() > 1 && effects.is_enforced();
            if is_ambiguous || others.would_mix(effects, &judged) {
                added.push(judged);
            }
            self.reserve(json_size(&added))?;
            marks.extend(added);
        }
        for (namespace, name) in ingresses {
            let mark = Mark::Ingress(Account { namespace, name }).on(&Target::default(), &[]);
            self.reserve(json_size(&mark) + 1)?;
            marks.push(mark);
        }
        let denial = AuthorizationPolicy::deny_all(self.namespace, NEEDS_UPGRADE);
        let mut added = Security::default();
        added.authorization.push(Targeted { targets: marks, policy: denial });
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

    /// Returns the mark of a binding. Callers count as the waypoint only on ports that are known to be the Service's.
    fn binding(&self, bound: &Bound) -> Option<Target> {
        let known: BTreeSet<u16> = bound.ports.iter().flat_map(BTreeMap::values).flatten().copied().collect();
        if bound.ports.is_some() && known.is_empty() {
            return None;
        }
        let account = Account { namespace: bound.waypoint.located.namespace(), name: &bound.waypoint.service_account };
        let mark = Mark::Binding(Binding { account, serves_ingress: bound.serves_ingress });
        Some(mark.on(&target(self.namespace, bound, &known), bound.without))
    }

    fn add_policy(&mut self, located: &Located, bound: &Bound) -> Result<Effects, TooLarge> {
        let place = (Arc::clone(&located.file), located.index);
        let content = self.contents.entry(place.clone()).or_insert_with(|| Content::new(located).map(Arc::new));
        let Some(content) = content.clone() else { return self.reserve(1).map(|()| Effects::default()) };
        for (outcomes, ports) in self.ports_by_outcomes(&content, bound)? {
            let plain = target(self.namespace, bound, &ports);
            // The unmarked target is for proxies of earlier releases.
            let targets = [Mark::Policy.on(&plain, bound.without), plain];
            let key = (place.clone(), outcomes);
            let content_bytes = match &*content {
                _ if self.copies.contains_key(&key) => 0,
                Content::Authorization(policy, _) => json_size(&service_ports::apply(policy, &key.1)),
                Content::Jwt(rules) => json_size(rules),
            };
            self.reserve(OVERHEAD + content_bytes + json_size(&targets))?;
            self.copies.entry(key).or_default().extend(targets);
        }
        Ok(content.effects())
    }

    /// Groups the target ports by what a policy's tests of the address come to there. An empty set stands for all ports.
    fn ports_by_outcomes(
        &mut self,
        content: &Content,
        bound: &Bound,
    ) -> Result<BTreeMap<Vec<Outcome>, BTreeSet<u16>>, TooLarge> {
        let (tests, ports) = match (content, &bound.ports) {
            (Content::Authorization(_, tests), Some(ports)) if !tests.is_empty() => (tests, ports),
            _ => return Ok([(vec![], judged_ports(bound))].into()),
        };
        self.reserve(tests.len().saturating_mul(ports.len()))?;
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (port, targets) in ports {
            groups.entry(tests.outcomes(*port)).or_default().push(targets);
        }
        Ok(groups.into_iter().map(|(outcomes, sets)| (outcomes, union(&sets))).collect())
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
    Target { namespace: Some(namespace.into()), labels: bound.labels.clone(), ports: ports.iter().copied().collect() }
}
