//! Carries out a plan: changes the labels of a namespace, and restarts its workloads one at a time.
//!
//! Each restart is recorded in the namespace before it begins, and the record ends after its verdict. So a run that was
//! killed at any point leaves no workload that is moved and not judged. [`forward`] and [`back`] have the two
//! directions, and this file has their common steps.

mod back;
mod forward;

use std::time::Duration;

use anyhow::Result;
use chrono::{SecondsFormat, Utc};
use isthmus_kubernetes::kubectl::reference::Reference;
use isthmus_output::time_format::format_duration;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

pub use self::forward::Limits;
use super::{
    api::{Api, namespace_reference},
    objects::{kind_of, name_of},
    record::{Direction, Labels, ORIGIN, RECORD, Record, Restart, to_annotation},
    restart::{self, Snapshot},
    side::Side,
    workload::Workload,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time for the API servers and both injectors to see new labels of a namespace, which they read from caches.
const LABEL_DELAY: Duration = Duration::from_secs(2);

pub struct Mover<'a, A> {
    pub api: &'a A,
    pub namespace: &'a str,
    /// How long to wait for the pods of one workload.
    pub timeout: Duration,
}

/// A wait for the pods of a workload, which reports each new reason once.
struct Wait {
    began: Instant,
    reported: String,
}

impl Wait {
    fn begin() -> Self {
        Self { began: Instant::now(), reported: String::new() }
    }
}

impl<A: Api> Mover<'_, A> {
    /// Changes the labels and both annotations in one patch, so that no pod is created between two states.
    async fn set_labels(&self, labels: &Labels, origin: &Labels, record: &Record) -> Result<()> {
        let name = self.namespace;
        let objects = self.api.read(name).await?;
        let namespace = Snapshot::new(&objects, name)?.namespace;
        let current = Labels::of(namespace);
        let annotations = json!({ ORIGIN: to_annotation(Some(origin)), RECORD: to_annotation(Some(record)) });
        self.patch_namespace(json!({ "labels": labels.changes_from(&current), "annotations": annotations })).await?;
        if *labels != current {
            self.api.report("labelled", &format!("namespace {name}: {}", labels.describe_changes_from(&current)));
            sleep(LABEL_DELAY).await;
        }
        Ok(())
    }

    async fn restart(&self, direction: Direction, workload: &Workload<'_>, interrupted: Option<Restart>) -> Result<()> {
        let restart = interrupted.unwrap_or_else(|| Restart {
            workload: workload.key(),
            at: Utc::now().to_rfc3339_opts(SecondsFormat::Micros, true),
        });
        let patch = restart::patch(&restart.at);
        self.record(direction, Some(restart)).await?;
        let object =
            Reference::namespaced("apps/v1", kind_of(workload.object), self.namespace, name_of(workload.object));
        self.api.patch(&object, &patch).await
    }

    async fn record(&self, direction: Direction, restart: Option<Restart>) -> Result<()> {
        let record = to_annotation(Some(&Record { direction, restart }));
        self.patch_namespace(json!({ "annotations": { RECORD: record } })).await
    }

    async fn patch_namespace(&self, metadata: Value) -> Result<()> {
        self.api.patch(&namespace_reference(self.namespace), &json!({ "metadata": metadata })).await
    }

    /// Reports a shortfall and sleeps until the next reading. After the timeout it returns the reason to give up.
    async fn go_on_waiting(&self, wait: &mut Wait, key: &str, shortfall: String) -> Option<String> {
        if wait.began.elapsed() >= self.timeout {
            return Some(format!("not ready after {}: {shortfall}", format_duration(self.timeout.as_secs())));
        }
        if wait.reported != shortfall {
            self.api.report("waiting", &format!("{key}: {shortfall}"));
            wait.reported = shortfall;
        }
        sleep(POLL_INTERVAL).await;
        None
    }

    /// Waits for the end of the replaced pods. A pod on a lost node never ends, so the timeout is no error.
    async fn wait_for_old_pods(&self, side: Side) -> Result<()> {
        let mut wait = Wait::begin();
        let subject = format!("namespace {}", self.namespace);
        loop {
            let objects = self.api.read(self.namespace).await?;
            if Snapshot::new(&objects, self.namespace)?.ending_pods(side) == 0 {
                return Ok(());
            }
            if let Some(reason) =
                self.go_on_waiting(&mut wait, &subject, format!("old pods of {side} are ending")).await
            {
                self.api.report("note", &format!("{subject} is {reason}"));
                return Ok(());
            }
        }
    }

    /// Reports the workloads that keep their mesh, and returns their number.
    fn report_left(&self, left: &[&Workload<'_>]) -> usize {
        for workload in left {
            let reason = restart::obstacle(workload).unwrap_or("it was not restarted");
            self.api.report("left", &format!("{}: {reason}", workload.key()));
        }
        left.len()
    }
}
