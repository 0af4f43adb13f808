//! The clusters of one run, their network, the virtual time, and what the mesh has acknowledged.

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use futures_util::FutureExt;
use isthmus_control::{api::OperationRow, reconciler::Handle};
use serde_json::Value;
use tokio::task::JoinHandle;

use crate::{bug::Bug, cluster::Cluster, network::Network, process::TICK};

/// No request may take longer.
const REQUEST_LIMIT: Duration = Duration::from_secs(180);

/// What the mesh has acknowledged about an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Promise {
    InForce {
        origin: usize,
        name: String,
    },
    Ended,
    /// An operator has cancelled it, and its origin may not have heard that yet.
    CancelledBy(usize),
}

pub struct Mesh {
    /// All installations, also the ejected ones. Their positions name them in the steps.
    pub clusters: Vec<Cluster>,
    pub operators: Vec<usize>,
    /// By the reason of the operation, which is unique.
    pub promises: BTreeMap<String, Promise>,
    /// A backup of the federation that has the current members.
    pub backup: Option<Vec<u8>>,
    /// The errors with which members have stopped by themselves.
    pub stops: Vec<String>,
    pub network: Network,
    pub random: fastrand::Rng,
    pub now: Duration,
    bug: Option<Bug>,
}

impl Mesh {
    pub fn new(seed: u64, bug: Option<Bug>) -> Self {
        fastrand::seed(seed);
        Self {
            clusters: vec![],
            operators: vec![0],
            promises: BTreeMap::new(),
            backup: None,
            stops: vec![],
            network: Network::default(),
            random: fastrand::Rng::with_seed(seed),
            now: Duration::ZERO,
            bug,
        }
    }

    pub fn log(&self, event: impl Display) {
        println!("{:7.2} s  {event}", self.now.as_secs_f64());
    }

    /// Starts a cluster under the first name that is free. An ejected cluster may still run under that name.
    pub fn install(&mut self) -> usize {
        let taken = self.names(&self.active());
        let name = ('a'..='z').map(|letter| format!("c-{letter}")).find(|name| !taken.contains(name)).unwrap();
        let mut cluster = Cluster::new(name, self.network.add_gateway(), self.bug);
        cluster.start();
        self.clusters.push(cluster);
        self.clusters.len() - 1
    }

    /// Returns the clusters that are not ejected.
    pub fn active(&self) -> Vec<usize> {
        self.others(&[])
    }

    pub fn others(&self, these: &[usize]) -> Vec<usize> {
        (0..self.clusters.len()).filter(|at| !self.clusters[*at].is_ejected && !these.contains(at)).collect()
    }

    pub fn names(&self, clusters: &[usize]) -> Vec<String> {
        clusters.iter().map(|at| self.clusters[*at].name.clone()).collect()
    }

    pub fn pick(&mut self, clusters: &[usize]) -> usize {
        clusters[self.random.usize(..clusters.len())]
    }

    /// Ends all partitions, and starts all processes of the clusters that are not ejected.
    pub fn heal(&mut self) {
        self.network.heal();
        self.clusters.iter_mut().filter(|cluster| !cluster.is_ejected).for_each(Cluster::start);
    }

    fn tick(&mut self) {
        for at in 0..self.clusters.len() {
            if let Some(error) = self.clusters[at].tick() {
                let stop = format!("the member of {} has stopped: {error}", self.clusters[at].name);
                self.log(&stop);
                self.stops.extend((!self.clusters[at].is_ejected).then_some(stop));
            }
            if self.clusters[at].member.is_some() {
                self.network.accept_from(at);
            }
        }
        self.network.deliver();
        self.now += TICK;
    }

    pub fn run_ms(&mut self, milliseconds: u64) {
        let end = self.now + Duration::from_millis(milliseconds);
        while self.now < end {
            self.tick();
        }
    }

    /// Runs the mesh until a task has ended.
    pub fn finish<T>(&mut self, mut task: JoinHandle<T>) -> Result<T, String> {
        let deadline = self.now + REQUEST_LIMIT;
        loop {
            self.tick();
            if let Some(result) = (&mut task).now_or_never() {
                return result.map_err(|error| error.to_string());
            }
            assert!(self.now < deadline, "a request hangs");
        }
    }

    pub fn request(&mut self, at: usize, method: &str, path: &str, body: Vec<u8>) -> Result<Vec<u8>, String> {
        let task = self.clusters[at].request(method, path, body).ok_or("the member is down")?;
        self.finish(task)?.map_err(|refusal| format!("{path} in {}: {refusal}", self.clusters[at].name))
    }

    pub fn post(&mut self, at: usize, path: &str, body: &Value) -> Result<Value, String> {
        self.request(at, "POST", path, body.to_string().into()).map(|json| serde_json::from_slice(&json).unwrap())
    }

    /// Returns the status of a member, or null if it is down.
    pub fn status(&mut self, at: usize) -> Value {
        self.request(at, "GET", "/status", vec![]).map_or(Value::Null, |json| serde_json::from_slice(&json).unwrap())
    }

    /// Asks the control of a cluster, which is started if it is down.
    pub fn ask<F>(&mut self, at: usize, question: impl FnOnce(Handle) -> F) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let control = self.clusters[at].start_control();
        let task = control.process.spawn(question(control.reconciler.clone()));
        self.finish(task).unwrap()
    }

    pub fn operations(&mut self, at: usize) -> Vec<OperationRow> {
        self.ask(at, |control| async move { control.tables(None).await.unwrap().operations })
    }
}
