//! The security policies that select this workload, prepared for each port. All workers share them.

mod engines;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arc_swap::ArcSwapOption;
use isthmus_core::{
    json_size::json_size,
    model::{
        Resource,
        ingress::Normalization,
        istio::Account,
        security::{
            Applied, MtlsMode, Security, Settings,
            waypoint::{Binding, Stage},
        },
    },
    name::SpiffeId,
    request::authorization::{Engine, TrustDomains},
};
use isthmus_runtime::feed::Upsert;
use parking_lot::Mutex;
use tokio::sync::watch;

use self::engines::Engines;
use crate::{
    config::{Config, labels::Labels},
    jwt::{Authenticator, KeyStore},
};

/// Policies of up to this size as JSON are indexed within milliseconds. Most proxies never need a thread for that.
const MAX_INLINE_BYTES: usize = 64 << 10;

/// The policies of one port of the workload.
pub(crate) struct PortPolicies {
    pub(crate) mtls: MtlsMode,
    /// All of them must allow a call. Only a port behind a waypoint has more than one, and none is empty.
    pub(crate) stages: Vec<StagePolicies>,
    pub(crate) settings: Settings,
    /// `None`: the port has no waypoint.
    after_waypoints: Option<Box<AfterWaypoints>>,
}

/// What remains to be checked of a call that has passed a waypoint which Istio runs.
struct AfterWaypoints {
    accounts: Vec<Account>,
    /// Only the stage of the workload.
    policies: Arc<PortPolicies>,
}

/// The policies that decide together.
pub(crate) struct StagePolicies {
    pub(crate) engine: Engine,
    pub(crate) authenticator: Option<Authenticator>,
}

/// The policies of one stage for all ports, indexed.
struct Indexed<'a> {
    applied: Applied<'a>,
    engines: Engines,
}

impl PortPolicies {
    fn new(
        applied: &Applied<'_>,
        port: Option<u16>,
        stages: &[&Indexed<'_>],
        config: &Config,
        keys: &KeyStore,
    ) -> Self {
        let (settings, common) = (applied.settings().clone(), &config.common);
        let aliases = settings.trust_domain_aliases.clone();
        let domains = TrustDomains { mesh: common.mesh.clone(), cluster: common.cluster.clone(), aliases };
        let prepare = |Indexed { applied, engines }: &Indexed<'_>| {
            let engine = engines.of_port(port, domains.clone()).with_normalization(settings.normalization);
            let authenticator = Authenticator::new(applied.jwt_rules(port), keys);
            StagePolicies { engine: engine.behind_waypoints(applied, port), authenticator }
        };
        let stages = stages.iter().copied().map(prepare);
        let stages = stages.filter(|stage| !stage.engine.is_empty() || stage.authenticator.is_some()).collect();
        Self {
            // The servers of its Gateways say what an ingress accepts.
            mtls: if config.ingress.is_some() { MtlsMode::Permissive } else { applied.mtls(port).mode },
            stages,
            settings,
            after_waypoints: None,
        }
    }

    /// Adds the policies for the calls of the waypoints in front of a port, if it has any.
    fn with_waypoints(self, waypoints: &BTreeSet<Binding<'_>>, policies: impl FnOnce() -> Self) -> Self {
        let account = |Binding { account, .. }: &Binding<'_>| Account {
            namespace: account.namespace.to_owned(),
            name: account.name.to_owned(),
        };
        let accounts: Vec<_> = waypoints.iter().map(account).collect();
        let after =
            (!accounts.is_empty()).then(|| Box::new(AfterWaypoints { accounts, policies: Arc::new(policies()) }));
        Self { after_waypoints: after, ..self }
    }

    /// Returns the policies for a caller with a certificate of Istio's, if it is a waypoint of this port.
    pub(crate) fn after_waypoint(&self, caller: &SpiffeId) -> Option<Arc<Self>> {
        let after = self.after_waypoints.as_ref()?;
        after.accounts.contains(&Account::from(caller)).then(|| Arc::clone(&after.policies))
    }

    /// Returns true if every request of an accepted connection passes unchanged.
    pub(crate) fn passes_all(&self) -> bool {
        self.stages.is_empty() && self.settings.normalization == Normalization::default()
    }

    pub(crate) fn engines(&self) -> impl Iterator<Item = &Engine> {
        self.stages.iter().map(|stage| &stage.engine)
    }

    pub(crate) fn authenticators(&self) -> impl Iterator<Item = &Authenticator> {
        self.stages.iter().filter_map(|stage| stage.authenticator.as_ref())
    }
}

/// The policies in force, and the resources that they are made of.
pub(crate) struct Policies {
    labels: Labels,
    inputs: Mutex<Inputs>,
    /// The key `None` stands for all other ports.
    ports: ArcSwapOption<BTreeMap<Option<u16>, Arc<PortPolicies>>>,
    changes: watch::Sender<()>,
}

#[derive(Default)]
struct Inputs {
    staged: BTreeMap<Arc<str>, Arc<Security>>,
    published: Option<Selection>,
    is_current: bool,
}

/// The resources of a complete feed, and the labels by which they select the workload.
struct Selection {
    resources: Vec<Arc<Security>>,
    labels: Arc<BTreeMap<String, String>>,
}

impl Selection {
    fn applied(&self, config: &Config) -> Applied<'_> {
        Applied::new(self.resources.iter().map(AsRef::as_ref), &config.namespace, &self.labels)
    }
}

impl Policies {
    pub(crate) fn new(labels: Labels) -> Self {
        Self { labels, inputs: Mutex::default(), ports: ArcSwapOption::empty(), changes: watch::Sender::default() }
    }

    /// Takes note of an update of the feed.
    pub(crate) fn stage(&self, upserts: &[Upsert], removals: &[String]) {
        let inputs = &mut *self.inputs.lock();
        for Upsert { key, resource, .. } in upserts {
            if let Resource::Security(security) = resource {
                inputs.staged.insert(Arc::clone(key), Arc::new(Security::clone(security)));
                inputs.is_current = false;
            }
        }
        for key in removals {
            inputs.is_current &= inputs.staged.remove(key.as_str()).is_none();
        }
    }

    /// Returns true if [`Self::publish`] may take so long that it has to run on a thread of its own.
    pub(crate) fn is_slow_to_publish(&self) -> bool {
        let inputs = self.inputs.lock();
        !inputs.is_current
            && inputs.staged.values().map(|security| json_size(&**security)).sum::<usize>() > MAX_INLINE_BYTES
    }

    /// Puts a complete update in force, if it changes anything for this workload. Half of one might allow what neither
    /// the old nor the new policies do.
    pub(crate) fn publish(&self, config: &Config, keys: &KeyStore) {
        let inputs = &mut *self.inputs.lock();
        if std::mem::replace(&mut inputs.is_current, true) {
            return;
        }
        let labels = self.labels.for_enforcement();
        let selection = Selection { resources: inputs.staged.values().cloned().collect(), labels };
        self.replace(inputs, selection, config, keys);
    }

    /// Selects the policies again, after the labels have changed.
    pub(crate) fn follow_labels(&self, config: &Config, keys: &KeyStore) {
        let inputs = &mut *self.inputs.lock();
        if let Some(published) = &inputs.published {
            let labels = self.labels.for_enforcement();
            let selection = Selection { resources: published.resources.clone(), labels };
            self.replace(inputs, selection, config, keys);
        }
    }

    fn replace(&self, inputs: &mut Inputs, selection: Selection, config: &Config, keys: &KeyStore) {
        let previous = inputs.published.take();
        let applied = inputs.published.insert(selection).applied(config);
        if previous.as_ref().is_some_and(|previous| previous.applied(config) == applied) {
            return;
        }
        let ports: Vec<_> = applied.special_ports().into_iter().map(Some).chain([None]).collect();
        let mut indexed = BTreeMap::<Stage, Indexed<'_>>::new();
        for stage in ports.iter().flat_map(|port| applied.stages(*port)).copied() {
            indexed.entry(stage).or_insert_with(|| {
                let applied = applied.of_stage(stage);
                Indexed { engines: Engines::new(&applied, config), applied }
            });
        }
        // A Service may have thousands of ports. Those with the same policies share them.
        let mut prepared = BTreeMap::new();
        let ports = ports.into_iter().map(|port| {
            let stages: Vec<_> = applied.stages(port).iter().filter_map(|stage| indexed.get(stage)).collect();
            let mut content = vec![];
            for stage in &stages {
                let jwt_rules: Vec<_> = stage.applied.jwt_rules(port).map(std::ptr::from_ref).collect();
                content.push((stage.engines.groups_of(port), jwt_rules));
            }
            let key = (content, applied.waypoints(port), applied.mtls(port).mode as u8);
            let of_stages = |stages: &[&Indexed<'_>]| PortPolicies::new(&applied, port, stages, config, keys);
            let of_workload = || of_stages(indexed.get(&Stage::Workload).as_slice());
            let prepare = || Arc::new(of_stages(&stages).with_waypoints(&applied.waypoints(port), of_workload));
            (port, Arc::clone(prepared.entry(key).or_insert_with(prepare)))
        });
        self.ports.store(Some(Arc::new(ports.collect())));
        self.changes.send_replace(());
    }

    /// Returns the policies of a port. `None`: the feed has not been complete yet, so nothing may pass.
    pub(crate) fn of_port(&self, port: u16) -> Option<Arc<PortPolicies>> {
        let ports = self.ports.load();
        let ports = ports.as_ref()?;
        ports.get(&Some(port)).or_else(|| ports.get(&None)).cloned()
    }

    /// Changes with the policies of this workload.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }
}
