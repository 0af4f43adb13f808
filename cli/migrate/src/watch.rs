//! Collects the errors of one workload, from its restart to its verdict.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, bail};
use futures_util::{StreamExt, stream};
use isthmus_access::json::{has_condition, text_at};
use serde_json::Value;
use tokio::time::Instant;

use super::{
    access::serves,
    api::{Api, CONCURRENT_SCRAPES},
    mesh::Mesh,
    objects::{name_of, namespace_of},
    restart::Snapshot,
    side::Side,
    tally::Tally,
    workload::Workload,
};

/// The time between two readings.
const INTERVAL: Duration = Duration::from_secs(5);
/// The most new pods, and the most other pods, that are asked in one reading. Each costs a port forward.
const MAX_PODS: usize = 20;

pub struct Watch<'a> {
    mesh: &'a Mesh<'a>,
    /// The last reading of each new pod, by its UID.
    pods: BTreeMap<String, Tally>,
    /// The first and the last reading of the namespace's other moved pods, whose counters are older than the restart.
    callers: BTreeMap<String, (Tally, Tally)>,
    /// Why no new pod answered in the last reading.
    failure: Option<String>,
    read_at: Option<Instant>,
}

impl<'a> Watch<'a> {
    pub fn new(mesh: &'a Mesh<'a>) -> Self {
        Self { mesh, pods: BTreeMap::new(), callers: BTreeMap::new(), failure: None, read_at: None }
    }

    pub fn is_due(&self) -> bool {
        self.read_at.is_none_or(|at| at.elapsed() >= INTERVAL)
    }

    pub async fn read<'b>(&mut self, api: &impl Api, snapshot: &Snapshot<'b>, workload: &Workload<'b>) {
        let own = snapshot.pods_on(Side::Isthmus, workload);
        let mut failure = None;
        let mut has_answer = false;
        for (pod, metrics) in scrape(api, own).await {
            match metrics {
                Ok(metrics) => {
                    has_answer = true;
                    self.pods.insert(uid(pod), Tally::of_pod(self.mesh, pod, &metrics));
                }
                Err(error) => failure = Some(format!("pod {}: {error:#}", name_of(pod))),
            }
        }
        self.failure = failure.filter(|_| !has_answer);

        let namespace = namespace_of(workload.object);
        let services = self.mesh.objects.of_kind("Service").iter();
        let services = services.filter(|it| namespace_of(it) == namespace && serves(it, workload.template));
        let services: Vec<_> = services.map(|service| (namespace, name_of(service))).collect();
        let others = snapshot.workloads.iter().filter(|other| !services.is_empty() && other.key() != workload.key());
        let others = others.flat_map(|other| snapshot.pods_on(Side::Isthmus, other)).collect();
        for (pod, metrics) in scrape(api, others).await {
            // The new pods decide whether the workload can be judged, so another pod may be silent.
            let Ok(metrics) = metrics else { continue };
            let tally = Tally::of_caller(&services, &metrics);
            self.callers.entry(uid(pod)).or_insert((tally, tally)).1 = tally;
        }
        self.read_at = Some(Instant::now());
    }

    pub fn tally(&self) -> Tally {
        let of_callers = self.callers.values().map(|(first, last)| last.since(*first));
        self.pods.values().copied().chain(of_callers).sum()
    }

    /// # Errors
    /// Fails if no new pod has answered in the last reading.
    pub fn check_answers(&self, key: &str) -> Result<()> {
        match &self.failure {
            Some(failure) => bail!(
                "the metrics of {key} cannot be read, so its move cannot be judged ({failure}); check your permission for \
                 pods/portforward and run this command again, or add --watch 0s to go on without a verdict"
            ),
            None => Ok(()),
        }
    }
}

async fn scrape<'p>(api: &impl Api, pods: Vec<&'p Value>) -> Vec<(&'p Value, Result<String>)> {
    let ready = pods.into_iter().filter(|pod| has_condition(pod, "Ready")).take(MAX_PODS);
    stream::iter(ready)
        .map(|pod| async move { (pod, api.metrics(pod).await) })
        .buffered(CONCURRENT_SCRAPES)
        .collect()
        .await
}

fn uid(pod: &Value) -> String {
    text_at(pod, "/metadata/uid").to_owned()
}
