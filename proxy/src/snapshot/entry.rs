//! One service: its resources as control encoded them, and its [`ServiceState`] from the first request until it has been
//! unused for long.

use std::sync::{
    Arc,
    atomic::{AtomicU8, Ordering},
};

use arc_swap::ArcSwapOption;
use isthmus_core::{
    model::{HostDefinition, SidecarScope},
    name::ServiceName,
};

use super::{
    ServiceState,
    build::{Context, Imported},
    inputs::{Inputs, Kind, Parsed, Summary},
};
use crate::telemetry::DestinationService;

/// The calls of [`Entry::release_if_unused`] without a request between them, after which the state is dropped.
const MAX_IDLE: u8 = 10;

struct Built {
    /// The version of the context that it was built in.
    context: u64,
    state: Arc<ServiceState>,
}

/// A service in a snapshot.
pub(super) struct Entry {
    pub(super) name: ServiceName,
    pub(super) inputs: Inputs,
    pub(super) summary: Summary,
    /// True if the workload's namespace is not among those that may call the service. The workload may still serve it.
    pub(super) is_hidden: bool,
    built: ArcSwapOption<Built>,
    /// How often the state was found unused since the last request.
    idle: AtomicU8,
}

impl Entry {
    /// Creates the entry for new resources of a service. If the state was in use, it is built anew at once.
    pub(super) fn new(
        name: &ServiceName,
        (inputs, parsed): (Inputs, Parsed),
        old: Option<&Arc<Self>>,
        context: &Context,
        scope: &SidecarScope,
    ) -> Self {
        let is_same = old.is_some_and(|old| {
            [Kind::Service, Kind::Endpoints, Kind::Unmeshed, Kind::Import]
                .iter()
                .all(|kind| old.inputs.get(*kind) == inputs.get(*kind))
        });
        let is_hidden = match old.filter(|old| old.inputs.get(Kind::GeneralRouting) == inputs.get(Kind::GeneralRouting))
        {
            Some(old) => old.is_hidden,
            None => inputs.hides_from(&context.namespace, &parsed),
        };
        let summary = match old.filter(|_| is_same && inputs.get(Kind::Service).is_some()) {
            Some(old) => old.summary.clone(),
            None => inputs.summary(context, scope, parsed),
        };
        let idle = AtomicU8::new(old.map_or(0, |old| old.idle.load(Ordering::Relaxed)));
        let entry = Self { name: name.clone(), inputs, summary, is_hidden, built: ArcSwapOption::empty(), idle };
        if old.is_some_and(|old| old.built.load().is_some()) {
            entry.build(context);
        }
        entry
    }

    /// Returns true if the service itself is known, and not only its endpoints.
    pub(super) fn exists(&self) -> bool {
        self.inputs.get(Kind::Service).is_some() || self.summary.external.is_some()
    }

    /// Returns the state for a request.
    pub(super) fn state(&self, context: &Context) -> Option<Arc<ServiceState>> {
        if self.idle.load(Ordering::Relaxed) != 0 {
            self.idle.store(0, Ordering::Relaxed);
        }
        match &*self.built.load() {
            Some(built) if built.context >= context.version => Some(Arc::clone(&built.state)),
            _ => self.build(context),
        }
    }

    fn build(&self, context: &Context) -> Option<Arc<ServiceState>> {
        let retained = context.retained(&self.name);
        let mut retained = retained.lock();
        if let Some(built) = &*self.built.load()
            && built.context >= context.version
        {
            return Some(Arc::clone(&built.state));
        }
        let external = self.summary.external.as_ref();
        let is_chosen = |one: &HostDefinition| external.is_some_and(|chosen| chosen.namespace == one.namespace);
        let (service, endpoints, definition) = self.inputs.read(&context.namespace, is_chosen, Parsed::default())?;
        let imported = Imported {
            import: self.summary.import.as_deref(),
            pods: self.inputs.pods(),
            udp_targets: self.inputs.udp_targets(),
        };
        let mut state =
            context.service_state(service, endpoints, self.inputs.failover().as_ref(), imported, &mut retained);
        if let Some(HostDefinition { host, namespace, alias_of, .. }) = definition {
            state.is_alias = alias_of.is_some();
            state.destination_services.fill(Arc::new(DestinationService::service_entry(&host, &namespace)));
        }
        let state = Arc::new(state);
        self.built.store(Some(Arc::new(Built { context: context.version, state: Arc::clone(&state) })));
        Some(state)
    }

    /// Returns the state if the service is in use.
    pub(super) fn built_state(&self) -> Option<Arc<ServiceState>> {
        self.built.load().as_ref().map(|built| Arc::clone(&built.state))
    }

    /// Takes the state over into a new context that changes nothing for it.
    pub(super) fn keep_state(&self, context: &Context) {
        if let Some(state) = self.built_state() {
            self.built.store(Some(Arc::new(Built { context: context.version, state })));
        }
    }

    /// Drops the state if no request used it since the last calls, and none uses it now. Returns true then.
    pub(super) fn release_if_unused(&self) -> bool {
        let is_in_use = self.built.load().as_ref().is_some_and(|built| Arc::strong_count(&built.state) > 1);
        if self.idle.fetch_add(1, Ordering::Relaxed) < MAX_IDLE || is_in_use {
            return false;
        }
        self.built.store(None);
        self.idle.store(0, Ordering::Relaxed);
        true
    }
}
