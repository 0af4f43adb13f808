//! Moves a namespace to this mesh, judges each workload, and goes back if one of them fails.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use isthmus_inject::names::ISTIO_DATAPLANE_MODE;
use isthmus_output::time_format::format_duration;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Mover, POLL_INTERVAL, Wait};
use crate::{
    api::Api,
    mesh::Mesh,
    objects::{Objects, label},
    plan::Forward,
    record::{Direction, Labels, ORIGIN, RECORD, Record, Target, to_annotation},
    restart::{self, Snapshot},
    side::Side,
    tally::Verdict,
    watch::Watch,
};

/// How the new pods of each workload are judged.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// How long to watch them. Zero turns the verdict off.
    pub watch: Duration,
    /// The share of errors that is tolerated, in percent.
    pub max_errors: f64,
}

/// The reason for which a move goes back.
struct Setback(String);

impl<A: Api> Mover<'_, A> {
    /// Moves the namespace to this mesh.
    ///
    /// # Errors
    /// Fails if the move has gone back, or has stopped so that another run can continue it.
    pub async fn forward(&self, mesh: &Mesh<'_>, plan: &Forward, limits: Limits) -> Result<()> {
        let name = self.namespace;
        let record = Record { direction: Direction::Forward, restart: plan.interrupted.clone() };
        self.set_labels(&plan.labels, &plan.back.labels, &record).await?;
        for (index, key) in plan.queue.iter().enumerate() {
            let position = format!("{} of {}", index + 1, plan.queue.len());
            let Some(Setback(reason)) = self.move_workload(mesh, plan, key, &position, limits).await? else {
                self.record(Direction::Forward, None).await?;
                continue;
            };
            self.api.report("failed", &format!("{key}: {reason}"));
            let unfinished = || format!("{key}: {reason}; {name} has not gone back completely");
            self.back(&plan.back, Some(key)).await.with_context(unfinished)?;
            bail!("{name} went back to Istio because of {key}: {reason}");
        }
        self.wait_for_old_pods(Side::Istio).await?;
        let objects = self.read_forward(plan).await?;
        let snapshot = Snapshot::new(&objects, name)?;
        let left = self.report_left(&snapshot.workloads_on(Side::Istio));
        let mut labels = Labels::of(snapshot.namespace);
        // Without the label, Istio would reset the connections of its remaining pods, and leave them unprotected.
        if left == 0
            && snapshot.ending_pods(Side::Istio) == 0
            && label(snapshot.namespace, ISTIO_DATAPLANE_MODE) == Some("ambient")
        {
            labels = labels.without(ISTIO_DATAPLANE_MODE);
            self.api.report("labelled", &format!("namespace {name}: {ISTIO_DATAPLANE_MODE}-"));
        }
        let changes = labels.changes_from(&Labels::of(snapshot.namespace));
        self.patch_namespace(json!({ "labels": changes, "annotations": { RECORD: null } })).await?;
        match left {
            0 => self.api.report("done", &format!("{name} has moved to Isthmus")),
            _ => self.api.report(
                "done",
                &format!("new pods of {name} join Isthmus; the workloads above still have pods of Istio"),
            ),
        }
        Ok(())
    }

    async fn move_workload(
        &self,
        mesh: &Mesh<'_>,
        plan: &Forward,
        key: &str,
        position: &str,
        limits: Limits,
    ) -> Result<Option<Setback>> {
        let interrupted = plan.interrupted.clone().filter(|restart| restart.workload == key);
        if interrupted.is_none() {
            self.wait_until_settled(plan, key).await?;
        }
        let objects = self.read_forward(plan).await?;
        let snapshot = Snapshot::new(&objects, self.namespace)?;
        let Some(workload) = snapshot.find(key) else { return Ok(None) };
        let mut watch = Watch::new(mesh);
        if !limits.watch.is_zero() {
            watch.read(self.api, &snapshot, workload).await;
        }
        // Somebody else may have replaced the pods since the labels changed. Then only their verdict remains.
        if interrupted.is_some() || !snapshot.pods_on(Side::Istio, workload).is_empty() {
            let outcome = if interrupted.is_some() { "continuing" } else { "restarting" };
            self.api.report(outcome, &format!("{key} ({position})"));
            self.restart(Direction::Forward, workload, interrupted).await?;
        }
        self.judge(plan, key, watch, limits).await
    }

    /// Waits until a workload is healthy before its restart, so that the move is not blamed for an older fault.
    async fn wait_until_settled(&self, plan: &Forward, key: &str) -> Result<()> {
        let mut wait = Wait::begin();
        loop {
            let objects = self.read_forward(plan).await?;
            let snapshot = Snapshot::new(&objects, self.namespace)?;
            let Some(shortfall) = snapshot.find(key).and_then(restart::shortfall) else { return Ok(()) };
            if let Some(reason) = self.go_on_waiting(&mut wait, key, shortfall).await {
                bail!(
                    "{key} was not restarted, because it is {reason}; repair it and run this command again, or run \
                     `isthmus migrate back {}`",
                    self.namespace
                );
            }
        }
    }

    /// Waits for the rollout of a workload, and then watches its new pods.
    async fn judge(&self, plan: &Forward, key: &str, mut watch: Watch<'_>, limits: Limits) -> Result<Option<Setback>> {
        let mut wait = Wait::begin();
        let mut ready_at: Option<Instant> = None;
        let exceeded = |watch: &Watch<'_>| {
            Some(Setback(format!("{}, and --max-errors allows {} %", watch.tally(), limits.max_errors)))
        };
        loop {
            let objects = self.read_forward(plan).await?;
            let snapshot = Snapshot::new(&objects, self.namespace)?;
            let Some(workload) = snapshot.find(key) else { return Ok(None) };
            let is_over = ready_at.is_some_and(|at| at.elapsed() >= limits.watch);
            if !limits.watch.is_zero() && (is_over || watch.is_due()) {
                watch.read(self.api, &snapshot, workload).await;
                if watch.tally().is_hopeless(limits.max_errors) {
                    return Ok(exceeded(&watch));
                }
            }
            // Pods that were ready and no longer are would otherwise pass for lack of calls.
            if (ready_at.is_none() || is_over)
                && let Some(shortfall) = restart::shortfall(workload)
            {
                match self.go_on_waiting(&mut wait, key, shortfall).await {
                    Some(reason) => return Ok(Some(Setback(format!("it is {reason}")))),
                    None => continue,
                }
            }
            if is_over {
                break;
            }
            if ready_at.is_none() {
                if let Some(stray) = snapshot.stray_pod(Side::Isthmus, workload) {
                    return Ok(Some(Setback(format!("{stray}; `isthmus check` names the cause"))));
                }
                if limits.watch.is_zero() {
                    self.api.report("moved", key);
                    return Ok(None);
                }
                self.api.report("watching", &format!("{key} for {}", format_duration(limits.watch.as_secs())));
                ready_at = Some(Instant::now());
            }
            wait = Wait::begin();
            sleep(POLL_INTERVAL).await;
        }
        let tally = watch.tally();
        let remark = match tally.verdict(limits.max_errors) {
            Verdict::TooManyErrors => return Ok(exceeded(&watch)),
            Verdict::TooFewCalls => "; these are too few to judge",
            Verdict::Healthy => "",
        };
        watch.check_answers(key)?;
        self.api.report("moved", &format!("{key}: {tally}{remark}"));
        Ok(None)
    }

    /// Reads the namespace, and stops the move if its labels are no longer those of the plan.
    async fn read_forward(&self, plan: &Forward) -> Result<Objects> {
        let name = self.namespace;
        let objects = self.api.read(name).await?;
        let namespace = Snapshot::new(&objects, name)?.namespace;
        if Target::of(namespace) == Some(plan.target) {
            return Ok(objects);
        }
        if Record::of(namespace)?.is_some_and(|record| record.direction == Direction::Back) {
            bail!("the move has stopped, because another command is taking {name} back to Istio");
        }
        // A controller restores only the labels that it knows. With such a mixture, new pods may be in neither mesh.
        let changes = plan.back.labels.changes_from(&Labels::of(namespace));
        let origin = to_annotation(Some(&plan.back.labels));
        self.patch_namespace(json!({ "labels": changes, "annotations": { ORIGIN: origin, RECORD: null } })).await?;
        bail!(
            "the move has stopped, because something has undone the labels of {name}, probably a GitOps controller; the \
             namespace has its former labels, and moved pods still run; commit the patch of `isthmus migrate move {name} \
             --print` and run the move again, or run `isthmus migrate back {name}`"
        )
    }
}
