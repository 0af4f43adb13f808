//! Collects what the dashboard shows, and answers its `GET` requests. [`isthmus_dashboard`] decides what they say.
//!
//! ```text
//! reconciler ──► observation ──► local summary ──► exchange ──► other clusters
//!                                     ▼               │
//! answers ◄──────────────────── Dashboard ◄───────────┘
//!    ▲                                ▼
//!    └─────────── store ◄──── series, events
//! ```
//! Encoding, summing up and answering run on blocking threads, one at a time, so the reconciler never waits for them.
//! The observer only reads from the reconciler, so nothing that proxies get depends on its loop.

mod authority;
mod clocks;
mod collector;
mod config;
mod federation;
mod gauges;
pub mod history;
mod inventory;
mod matrix;
mod member_trust;
mod store;
mod transfers;

use std::{sync::Arc, time::Duration};

use isthmus_dashboard::{
    Dashboard, Error,
    api::{
        ConfigObject, CostQuery, Costs, Event, Failover, Federation, Forecast, Graph, Prices, Program, Range,
        ReadinessReport, Rollout, Scenario, ServicePage, SimulationPage, Trust, overview::Mesh,
    },
    series::Series,
};
use isthmus_runtime::{drain::Drain, wall_clock::unix_ms};
use prometheus::IntCounterVec;
use tokio::{
    sync::{Mutex, watch},
    task::{JoinSet, spawn_blocking},
};

pub use self::authority::Authority;
use self::{collector::Collector, matrix::MatrixCache, store::Store};
use crate::{config::Config, federation::exchange::Exchange, readiness, reconciler::Handle, tasks::SpawnBoxed};

/// A handle to the dashboard's data. Clones share it.
///
/// Each answer fails with [`Error::Unavailable`] until control has compiled its configuration.
#[derive(Clone)]
pub struct Observer {
    reconciler: Handle,
    store: Store,
    prices: Arc<Prices>,
    /// `None` until the state of the previous run is read.
    collector: Arc<Mutex<Option<Collector>>>,
    changes: watch::Sender<u64>,
    matrix: MatrixCache,
    pub(crate) rehearsal: readiness::Handle,
}

impl Observer {
    /// Starts to collect, until the drain.
    pub fn start(
        config: &Config,
        (reconciler, exchange): (Handle, Exchange),
        authority: Authority,
        history: Option<history::Source>,
        (tasks, drain): (&mut JoinSet<()>, &Drain),
    ) -> Self {
        let state_dir = config.common.state_dir.clone();
        let store = Store::new(state_dir.join(store::DIRECTORY));
        let prices = Arc::new(config.dashboard.prices.clone());
        let observer = Self {
            reconciler,
            store,
            prices,
            collector: Arc::default(),
            changes: watch::Sender::new(0),
            matrix: MatrixCache::default(),
            rehearsal: readiness::Handle::new(),
        };
        let (this, cluster, drain) = (observer.clone(), config.common.cluster.clone(), drain.clone());
        tasks.spawn_boxed(async move {
            if let Some(history) = history
                && drain.unless_draining(history.restore(&state_dir)).await.is_none()
            {
                return;
            }
            let (saved, totals) = (this.store.open().await, this.store.read(None, Range::Hour).await);
            let dashboard = Dashboard::new(cluster.clone(), saved, totals, unix_ms());
            let (reports, member) = watch::channel(member_trust::unreported());
            let follow_member = member_trust::follow(authority.ca.clone(), exchange.clone(), reports);
            *this.collector.lock().await = Some(Collector::new(
                cluster,
                dashboard,
                exchange,
                authority,
                member,
                this.rehearsal.clone(),
                &state_dir,
            ));
            drain.unless_draining(async { tokio::join!(this.refresh_every_second(), follow_member) }).await;
        });
        observer
    }

    /// Rehearses failovers until the drain.
    pub(crate) async fn rehearse(self, exchange: Exchange, requests: IntCounterVec, drain: Drain) {
        let mut changes = self.changes();
        let file = self.store.needs_file();
        let task = readiness::Task { handle: self.rehearsal, reconciler: self.reconciler, exchange, file, requests };
        let rehearse = async {
            // Before the first refresh, the stored needs may still be on their way from another replica.
            if changes.changed().await.is_ok() {
                task.run().await;
            }
        };
        drain.unless_draining(rehearse).await;
    }

    /// It follows the wall clock, so that windows end in all clusters at once.
    async fn refresh_every_second(&self) {
        loop {
            self.refresh().await;
            self.changes.send_modify(|count| *count += 1);
            tokio::time::sleep(Duration::from_millis(1000 - unix_ms() % 1000)).await;
        }
    }

    /// Brings the answers up to date at once.
    pub async fn refresh(&self) {
        let (mut guard, reconciler, store) =
            (Arc::clone(&self.collector).lock_owned().await, self.reconciler.clone(), self.store.clone());
        // The reconciler hands out each window once, so the work goes on if the caller leaves.
        let work = tokio::spawn(async move {
            guard.as_ref()?;
            let observation = reconciler.observe_locally().await?;
            let findings = reconciler.outputs().findings.borrow().clone();
            let update = move || guard.as_mut().map(|collector| collector.update(observation, findings, &store));
            spawn_blocking(update).await.ok()
        });
        let _ = work.await;
    }

    /// Returns a counter that rises every second, when the answers may have changed.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    pub(crate) async fn answer<T: Send + 'static>(
        &self,
        build: impl FnOnce(&Dashboard) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let guard = Arc::clone(&self.collector).lock_owned().await;
        let answer = spawn_blocking(move || guard.as_ref()?.dashboard().map(build)).await.ok().flatten();
        answer.ok_or_else(|| Error::Unavailable("this control plane is starting or stopping; try again".into()))
    }

    /// Answers `GET mesh`.
    pub async fn overview(&self, range: Range) -> Result<Mesh, Error> {
        let series: Option<Series> = if range == Range::Hour { None } else { Some(self.store.read(None, range).await) };
        self.answer(move |dashboard| dashboard.overview(series.as_ref())).await
    }

    /// Answers `GET services`, without a copy of the list.
    pub(crate) async fn services_json(&self) -> Result<String, Error> {
        let json = self.answer(|dashboard| serde_json::to_string(dashboard.services())).await?;
        json.map_err(|error| Error::Unavailable(format!("the services cannot be encoded: {error}")))
    }

    /// Answers `GET programs`.
    pub(crate) async fn programs(&self) -> Result<Vec<Program>, Error> {
        self.answer(Dashboard::programs).await
    }

    /// Answers `GET services/{namespace}/{name}`.
    pub(crate) async fn service_page(&self, name: String, range: Range) -> Result<ServicePage, Error> {
        let name = self.answer(move |dashboard| dashboard.service(&name).map(|_| name)).await??;
        let series = self.store.read(Some(&name), range).await;
        self.answer(move |dashboard| dashboard.service_page(&name, &series)).await?
    }

    /// Answers `GET graph`.
    pub async fn graph(&self) -> Result<Graph, Error> {
        self.answer(Dashboard::graph).await
    }

    /// Answers `GET traffic`.
    pub async fn costs(&self, query: CostQuery) -> Result<Costs, Error> {
        let prices = Arc::clone(&self.prices);
        self.answer(move |dashboard| dashboard.costs(&query, &prices)).await?
    }

    /// Answers `GET events`.
    pub async fn events(&self, since_ms: u64) -> Result<Vec<Event>, Error> {
        self.answer(move |dashboard| dashboard.events(since_ms)).await
    }

    /// Answers `GET simulate`.
    pub(crate) async fn simulation_page(&self, scenario: Scenario) -> Result<SimulationPage, Error> {
        self.answer(|dashboard| dashboard.simulation_page(scenario)).await?
    }

    /// Answers `GET forecast`.
    pub(crate) async fn forecast(&self, scenario: Scenario) -> Result<Forecast, Error> {
        // An operation may have ended within the last second.
        self.refresh().await;
        self.answer(move |dashboard| dashboard.forecast(&scenario)).await?
    }

    /// Returns what the requests would meet in one scenario.
    pub(crate) async fn readiness_of(&self, scenario: Scenario) -> Result<ReadinessReport, Error> {
        self.refresh().await;
        self.answer(move |dashboard| dashboard.readiness_of(&scenario)).await?
    }

    /// Answers `GET readiness`.
    pub(crate) async fn readiness_json(&self) -> Result<String, Error> {
        self.matrix.json(self.answer(Dashboard::snapshot)).await
    }

    /// Answers `GET failover`.
    pub async fn failover(&self) -> Result<Failover, Error> {
        self.answer(Dashboard::failover).await
    }

    /// Answers `GET rollouts`.
    pub async fn rollouts(&self) -> Result<Vec<Rollout>, Error> {
        self.answer(Dashboard::rollouts).await
    }

    /// Answers `GET trust`.
    pub async fn trust(&self) -> Result<Trust, Error> {
        self.answer(Dashboard::trust).await
    }

    /// Answers `GET federation`.
    pub async fn federation(&self) -> Result<Federation, Error> {
        self.answer(Dashboard::federation).await?
    }

    /// Answers `GET config`.
    pub async fn config(&self) -> Result<Vec<ConfigObject>, Error> {
        self.answer(Dashboard::config).await
    }
}
