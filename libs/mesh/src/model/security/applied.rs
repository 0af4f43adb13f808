//! Selects the policies of one workload from the resources of the mesh and of its namespace.

mod calls;

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Labels, Mtls, PeerPolicy, Security, Settings, Target, Targeted,
    authorization::AuthorizationPolicy,
    has_all,
    waypoint::{self, Account, Binding, Bindings, Stage},
};
use crate::jwt::JwtRule;

/// A policy of a workload, with those of its targets that select the workload.
#[derive(Clone, Debug, PartialEq)]
struct Selected<'a, T> {
    targets: Vec<&'a Target>,
    policy: &'a T,
    is_of_waypoint: bool,
}

impl<'a, T> Selected<'a, T> {
    /// Returns the policies that have a target for which `applies` is true.
    fn all(
        plain: impl Iterator<Item = &'a Targeted<T>>,
        of_waypoints: impl Iterator<Item = &'a Targeted<T>>,
        applies: impl Fn(&Target) -> bool,
    ) -> Vec<Self> {
        let select = |Targeted { targets, policy }: &'a Targeted<T>, is_of_waypoint| {
            let targets: Vec<&'a Target> = targets.iter().filter(|target| applies(target)).collect();
            (!targets.is_empty()).then_some(Self { targets, policy, is_of_waypoint })
        };
        plain.filter_map(|one| select(one, false)).chain(of_waypoints.filter_map(|one| select(one, true))).collect()
    }

    /// Returns the policies with those of their targets that put them into a stage.
    fn of_stage(all: &[Self], stage: Stage) -> Vec<Self> {
        let narrow = |one: &Self| {
            let targets: Vec<&'a Target> = one.targets.iter().copied().filter(|it| one.is_in(it, stage)).collect();
            (!targets.is_empty()).then_some(Self { targets, ..*one })
        };
        all.iter().filter_map(narrow).collect()
    }

    fn on(&self, port: Option<u16>) -> Option<&'a T> {
        self.targets.iter().any(|target| has_port(target, port)).then_some(self.policy)
    }

    fn is_in(&self, target: &Target, stage: Stage) -> bool {
        match stage {
            Stage::Only => !self.is_of_waypoint,
            Stage::Waypoint => self.is_of_waypoint,
            // Only an item of `targetRefs` gives a target a namespace.
            Stage::Unbound => !self.is_of_waypoint && target.namespace.is_some(),
            Stage::Workload => !self.is_of_waypoint && target.namespace.is_none(),
        }
    }

    /// Returns the ports on which it is the policy of a waypoint.
    fn waypoint_ports(&self) -> impl Iterator<Item = Option<u16>> {
        self.targets.iter().copied().filter(|_| self.is_of_waypoint).flat_map(waypoint::ports_of)
    }
}

fn has_port(target: &Target, port: Option<u16>) -> bool {
    target.ports.is_empty() || port.is_some_and(|port| target.ports.contains(&port))
}

/// What applies to one workload. [`Self::for_call`] narrows it to a call, which is then judged by [`Self::of_stage`] for
/// each of the [`Self::stages`] of its port.
///
/// A `port` is one that the workload listens on. `None` stands for all that are not among [`Self::special_ports`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Applied<'a> {
    settings: Settings,
    /// At most one each of the workload, its namespace and the mesh, in this order.
    peers: Vec<&'a PeerPolicy>,
    authorization: Vec<Selected<'a, AuthorizationPolicy>>,
    jwt: Vec<Selected<'a, Vec<JwtRule>>>,
    bindings: Bindings<'a>,
    /// The ports that have a waypoint, or a policy for one. `None` stands for all ports.
    staged_ports: BTreeSet<Option<u16>>,
    allow_sets: Vec<Vec<&'a AuthorizationPolicy>>,
}

impl<'a> Applied<'a> {
    /// Selects the policies of a workload. Resources of other namespaces are passed over.
    #[must_use]
    pub fn new(resources: impl IntoIterator<Item = &'a Security>, namespace: &str, labels: &Labels) -> Self {
        Self::with_target(resources, namespace, labels, None)
    }

    /// Also selects the policies that have the target `further`.
    pub(super) fn with_target(
        resources: impl IntoIterator<Item = &'a Security>,
        namespace: &str,
        labels: &Labels,
        further: Option<&Target>,
    ) -> Self {
        let resources: Vec<_> = resources.into_iter().collect();
        let [mesh, own] =
            [None, Some(namespace)].map(|name| resources.iter().copied().find(|one| one.namespace.as_deref() == name));
        let oldest_peer = |security: Option<&'a Security>, is_default: bool| {
            security?.peers.iter().find(|peer| peer.labels.is_empty() == is_default && has_all(labels, &peer.labels))
        };
        let peers = [oldest_peer(own, false), oldest_peer(own, true), oldest_peer(mesh, true)];
        let both = || mesh.into_iter().chain(own);
        let waypoints = || both().map(|one| &one.waypoints);
        let applies = |target: &Target| target.selects(namespace, labels) || further == Some(target);
        let authorization = Selected::all(
            both().flat_map(|one| &one.authorization),
            waypoints().flat_map(|one| &one.authorization),
            applies,
        );
        let jwt = Selected::all(both().flat_map(|one| &one.jwt), waypoints().flat_map(|one| &one.jwt), applies);
        let bindings = Bindings::new(waypoints(), namespace, labels);
        let mut staged_ports: BTreeSet<_> = bindings.ports().collect();
        staged_ports.extend(authorization.iter().flat_map(Selected::waypoint_ports));
        staged_ports.extend(jwt.iter().flat_map(Selected::waypoint_ports));
        Self {
            settings: mesh.and_then(|mesh| mesh.settings.clone()).unwrap_or_default(),
            peers: peers.into_iter().flatten().collect(),
            authorization,
            jwt,
            bindings,
            staged_ports,
            allow_sets: vec![],
        }
    }

    /// Returns the stages of a port, in the order in which they judge a call.
    #[must_use]
    pub fn stages(&self, port: Option<u16>) -> &'static [Stage] {
        if self.staged_ports.contains(&None) || self.staged_ports.contains(&port) {
            &[Stage::Waypoint, Stage::Unbound, Stage::Workload]
        } else {
            &[Stage::Only]
        }
    }

    /// Returns the same with only the policies of one stage.
    #[must_use]
    pub fn of_stage(&self, stage: Stage) -> Self {
        Self {
            settings: self.settings.clone(),
            peers: self.peers.clone(),
            authorization: Selected::of_stage(&self.authorization, stage),
            jwt: Selected::of_stage(&self.jwt, stage),
            // The other stages see the true caller.
            bindings: if stage == Stage::Workload { self.bindings.clone() } else { Bindings::default() },
            staged_ports: BTreeSet::new(),
            allow_sets: if stage == Stage::Waypoint { self.allow_sets.clone() } else { vec![] },
        }
    }

    /// Returns the waypoints in front of a port.
    #[must_use]
    pub fn waypoints(&self, port: Option<u16>) -> BTreeSet<Binding<'a>> {
        self.bindings.on(port)
    }

    /// Returns the service accounts of the ingresses, if the workload has a waypoint.
    #[must_use]
    pub fn ingresses(&self) -> &BTreeSet<Account<'a>> {
        &self.bindings.ingresses
    }

    /// Returns the settings of the mesh.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the ports that a `portLevelMtls`, the target of a policy, or a binding to a waypoint names.
    #[must_use]
    pub fn special_ports(&self) -> BTreeSet<u16> {
        let of_peers = self.peers.iter().flat_map(|peer| &peer.ports).map(|(port, _)| port);
        let targets = self.authorization.iter().map(|one| &one.targets).chain(self.jwt.iter().map(|one| &one.targets));
        targets
            .flatten()
            .flat_map(|target| &target.ports)
            .chain(of_peers)
            .chain(self.staged_ports.iter().flatten())
            .copied()
            .collect()
    }

    /// Returns the AuthorizationPolicies of a port, those of the mesh first.
    pub fn authorization(&self, port: Option<u16>) -> impl Iterator<Item = &'a AuthorizationPolicy> {
        self.authorization.iter().filter_map(move |selected| selected.on(port))
    }

    /// Returns all AuthorizationPolicies, each once, by the ports that they are for. The empty set stands for all ports.
    #[must_use]
    pub fn authorization_by_ports(&self) -> BTreeMap<BTreeSet<u16>, Vec<&'a AuthorizationPolicy>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for selected in &self.authorization {
            let named = selected.targets.iter().flat_map(|target| &target.ports).copied();
            let ports = if selected.on(None).is_some() { BTreeSet::new() } else { named.collect() };
            groups.entry(ports).or_default().push(selected.policy);
        }
        groups
    }

    /// Returns the rules of all RequestAuthentications of a port, those of the mesh first.
    pub fn jwt_rules(&self, port: Option<u16>) -> impl Iterator<Item = &'a JwtRule> {
        self.jwt.iter().filter_map(move |selected| selected.on(port)).flatten()
    }

    /// Returns the mode of the narrowest level that sets one: the port, the workload, its namespace or the mesh.
    #[must_use]
    pub fn mtls(&self, port: Option<u16>) -> Mtls<'a> {
        let of = |peer: &'a PeerPolicy| Some(Mtls { mode: peer.mode_of(port)?, origin: Some(&peer.origin) });
        self.peers.iter().copied().find_map(of).unwrap_or_default()
    }
}
