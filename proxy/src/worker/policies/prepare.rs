//! Prepares the policies of a workload for each port, and for each bound service that leads to it. A Service may have
//! thousands of ports, so stages with the same policies are shared.

use std::{
    collections::{BTreeMap, BTreeSet},
    ptr,
    sync::Arc,
};

use isthmus_mesh::{
    jwt::JwtRule,
    model::{
        istio::Account,
        security::{
            Applied, MtlsMode, Settings,
            authorization::AuthorizationPolicy,
            waypoint::{Binding, Stage},
        },
    },
    request::authorization::{Engine, TrustDomains},
};

use super::{
    engines::Engines,
    port::{PortPolicies, StagePolicies, WaypointCalls},
};
use crate::{
    config,
    jwt::{Authenticator, KeyStore},
};

/// Returns the policies by port. The key `None` stands for all other ports.
pub(super) fn all_ports(
    applied: &Applied<'_>,
    config: &config::Settings,
    keys: &KeyStore,
) -> BTreeMap<Option<u16>, Arc<PortPolicies>> {
    let index = |stage| {
        let applied = applied.of_stage(stage);
        Indexed { engines: Engines::new(&applied, config), applied }
    };
    let ports: Vec<_> = applied.special_ports().into_iter().map(Some).chain([None]).collect();
    let mut stages: BTreeSet<_> = ports.iter().flat_map(|port| applied.stages(*port)).copied().collect();
    // The policies of that stage depend on the call.
    stages.remove(&Stage::Waypoint);
    let indexed = stages.into_iter().map(|stage| (stage, index(stage))).collect();
    let mut builder = Builder { config, keys, indexed, stages: BTreeMap::new() };
    ports.into_iter().map(|port| (port, Arc::new(builder.port(applied, port)))).collect()
}

pub(super) fn trust_domains(config: &config::Settings, settings: &Settings) -> TrustDomains {
    let aliases = settings.trust_domain_aliases.clone();
    TrustDomains { mesh: config.common.mesh.clone(), cluster: config.common.cluster.clone(), aliases }
}

/// The policies of one stage for all ports, indexed.
struct Indexed<'a> {
    applied: Applied<'a>,
    engines: Engines,
}

/// What a stage is made of.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Content<'a> {
    stage: Stage,
    /// The groups of an indexed stage.
    groups: Vec<usize>,
    /// The policies of any other stage, and then its sets of ALLOW policies.
    policies: Vec<Vec<*const AuthorizationPolicy>>,
    jwt_rules: Vec<*const JwtRule>,
    waypoints: BTreeSet<Binding<'a>>,
}

struct Builder<'a> {
    config: &'a config::Settings,
    keys: &'a KeyStore,
    indexed: BTreeMap<Stage, Indexed<'a>>,
    stages: BTreeMap<Content<'a>, Arc<StagePolicies>>,
}

impl<'a> Builder<'a> {
    fn port(&mut self, applied: &Applied<'a>, port: Option<u16>) -> PortPolicies {
        let stages = applied.stages(port);
        if stages == [Stage::Only] {
            return self.of_call(applied, port, stages);
        }
        let mut by_service = BTreeMap::<_, BTreeMap<_, _>>::new();
        for called in applied.bound_calls(port) {
            let policies = self.of_call(&applied.for_call(port, Some(called)), port, stages);
            by_service.entry(called.service.clone()).or_default().insert(called.port, Arc::new(policies));
        }
        let account = |Binding { account, .. }: &Binding<'_>| Account {
            namespace: account.namespace.to_owned(),
            name: account.name.to_owned(),
        };
        let accounts = applied.waypoints(port).iter().map(account).collect();
        let by_address = applied.for_call(port, None);
        let remaining = Arc::new(self.of_call(&applied.without_waypoints(port), port, &[Stage::Workload]));
        let waypoints = Some(Box::new(WaypointCalls { by_service, accounts, remaining }));
        PortPolicies { waypoints, ..self.of_call(&by_address, port, stages) }
    }

    fn of_call(&mut self, call: &Applied<'a>, port: Option<u16>, stages: &[Stage]) -> PortPolicies {
        let mut stages: Vec<_> = stages.iter().map(|stage| self.stage(call, port, *stage)).collect();
        stages.retain(|stage| !stage.engine.is_empty() || stage.authenticator.is_some());
        // The servers of its Gateways say what an ingress accepts.
        let mtls = if self.config.ingress.is_some() { MtlsMode::Permissive } else { call.mtls(port).mode };
        PortPolicies { mtls, stages, settings: call.settings().clone(), waypoints: None }
    }

    fn stage(&mut self, call: &Applied<'a>, port: Option<u16>, stage: Stage) -> Arc<StagePolicies> {
        let indexed = self.indexed.get(&stage);
        let own = match indexed {
            Some(indexed) if stage == Stage::Only => &indexed.applied,
            _ => &call.of_stage(stage),
        };
        let mut policies: Vec<Vec<*const AuthorizationPolicy>> = vec![];
        if indexed.is_none() {
            policies.push(own.authorization(port).map(ptr::from_ref).collect());
            policies.extend(own.allow_sets().iter().map(|set| Vec::from_iter(set.iter().copied().map(ptr::from_ref))));
        }
        let content = Content {
            stage,
            groups: indexed.map(|indexed| indexed.engines.groups_of(port)).unwrap_or_default(),
            policies,
            jwt_rules: own.jwt_rules(port).map(ptr::from_ref).collect(),
            waypoints: own.waypoints(port),
        };
        let prepare = || {
            let domains = trust_domains(self.config, own.settings());
            let engine = match indexed {
                Some(indexed) => indexed.engines.of_port(port, domains),
                None => Engine::new(own.authorization(port), domains),
            };
            let engine = engine.with_normalization(own.settings().normalization).behind_waypoints(own, port);
            Arc::new(StagePolicies { engine, authenticator: Authenticator::new(own.jwt_rules(port), self.keys) })
        };
        Arc::clone(self.stages.entry(content).or_insert_with(prepare))
    }
}
