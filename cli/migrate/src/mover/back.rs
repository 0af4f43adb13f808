//! Takes a namespace back to Istio. It judges no errors, because there is no further way back.

use anyhow::{Result, bail};
use isthmus_access::json::has_condition;
use isthmus_kubernetes::kubectl::reference::Reference;
use isthmus_output::list::join_some;
use serde_json::json;

use super::{Mover, Wait};
use crate::{
    api::Api,
    objects::{Objects, kind_of, name_of},
    plan::Back,
    record::{Direction, Labels, ORIGIN, RECORD, Record, Restart},
    restart::{self, Snapshot},
    side::Side,
    workload::Workload,
};

impl<A: Api> Mover<'_, A> {
    /// Takes the namespace back to Istio. `failed` is the workload whose move has failed, which goes first.
    ///
    /// # Errors
    /// Fails if a workload does not become ready with Istio. Another run continues.
    pub async fn back(&self, plan: &Back, failed: Option<&str>) -> Result<()> {
        let name = self.namespace;
        let objects = self.api.read(name).await?;
        let snapshot = Snapshot::new(&objects, name)?;
        let is_resumed = |it: &Record| it.direction == Direction::Back && Labels::of(snapshot.namespace) == plan.labels;
        // A damaged record must not block the way back.
        let interrupted = Record::of(snapshot.namespace).ok().flatten().filter(is_resumed).and_then(|it| it.restart);
        let record = Record { direction: Direction::Back, restart: interrupted.clone() };
        self.set_labels(&plan.labels, &plan.labels, &record).await?;

        // Pods that started before the injectors saw the labels are only in a later reading.
        let objects = self.read_back(plan).await?;
        let snapshot = Snapshot::new(&objects, name)?;
        let restartable = returning(&snapshot, plan).into_iter().rev().filter(|it| restart::obstacle(it).is_none());
        let mut queue: Vec<_> = restartable.map(Workload::key).collect();
        if let Some(first) = failed.or(interrupted.as_ref().map(|restart| restart.workload.as_str())) {
            queue.retain(|key| key != first);
            queue.insert(0, first.to_owned());
        }
        let mut unready = vec![];
        for (index, key) in queue.iter().enumerate() {
            let position = format!("{} of {}", index + 1, queue.len());
            let interrupted = interrupted.clone().filter(|restart| restart.workload == *key);
            if !self.return_workload(plan, key, &position, interrupted).await? {
                unready.push(key);
            }
        }
        if !unready.is_empty() {
            self.record(Direction::Back, None).await?;
            bail!("{} did not become ready; repair that, and run `isthmus migrate back {name}`", join_some(&unready));
        }
        self.wait_for_old_pods(Side::Isthmus).await?;
        let objects = self.read_back(plan).await?;
        let snapshot = Snapshot::new(&objects, name)?;
        let left = self.report_left(&returning(&snapshot, plan));
        self.patch_namespace(json!({ "annotations": { ORIGIN: null, RECORD: null } })).await?;
        match left {
            0 => self.api.report("done", &format!("{name} is back with Istio")),
            _ => self.api.report("done", &format!("new pods of {name} join Istio")),
        }
        Ok(())
    }

    /// Returns false if the workload was not ready before its restart, and is not ready after it.
    async fn return_workload(
        &self,
        plan: &Back,
        key: &str,
        position: &str,
        interrupted: Option<Restart>,
    ) -> Result<bool> {
        let objects = self.read_back(plan).await?;
        let snapshot = Snapshot::new(&objects, self.namespace)?;
        let Some(workload) = snapshot.find(key) else { return Ok(true) };
        let was_ready = restart::shortfall(workload).is_none();
        let moved = snapshot.pods_on(Side::Isthmus, workload);
        // A failed move may have left pods that are in neither mesh.
        if snapshot.stray_pod(Side::Istio, workload).is_some() {
            self.api.report("restarting", &format!("{key} with Istio ({position})"));
            self.restart(Direction::Back, workload, interrupted).await?;
        }
        // A StatefulSet replaces no pod while one of its pods is not ready, not even that pod.
        for pod in moved.iter().filter(|pod| kind_of(workload.object) == "StatefulSet" && !has_condition(pod, "Ready"))
        {
            self.api.delete(&Reference::namespaced("v1", "Pod", self.namespace, name_of(pod))).await?;
        }
        let again = format!("run `isthmus migrate back {}` again", self.namespace);
        let mut wait = Wait::begin();
        loop {
            let objects = self.read_back(plan).await?;
            let snapshot = Snapshot::new(&objects, self.namespace)?;
            let Some(workload) = snapshot.find(key) else { return Ok(true) };
            let Some(shortfall) = restart::shortfall(workload) else {
                // The same restart would replace no stray pod in the next run.
                self.record(Direction::Back, None).await?;
                if let Some(stray) = snapshot.stray_pod(Side::Istio, workload) {
                    bail!("{key}: {stray}; check Istio's injector, restart the workload, and {again}");
                }
                self.api.report("returned", key);
                return Ok(true);
            };
            let Some(reason) = self.go_on_waiting(&mut wait, key, shortfall).await else { continue };
            // If Istio cannot start pods, further restarts would harm healthy workloads. An older fault says nothing of Istio.
            if was_ready {
                bail!("{key} is {reason}; repair that, and {again}");
            }
            self.api.report("failed", &format!("{key} is {reason}"));
            return Ok(false);
        }
    }

    async fn read_back(&self, plan: &Back) -> Result<Objects> {
        let name = self.namespace;
        let objects = self.api.read(name).await?;
        if Labels::of(Snapshot::new(&objects, name)?.namespace) != plan.labels {
            bail!(
                "something has undone the labels of {name}, probably a GitOps controller; commit the patch of `isthmus \
                 migrate back {name} --print`, and run `isthmus migrate back {name}`"
            );
        }
        Ok(objects)
    }
}

/// Returns the workloads that have pods of this mesh, and that belong to Istio under the former labels.
fn returning<'s, 'a>(snapshot: &'s Snapshot<'a>, plan: &Back) -> Vec<&'s Workload<'a>> {
    let mut workloads = snapshot.workloads_on(Side::Isthmus);
    workloads.retain(|workload| !plan.staying.contains(&workload.key()));
    workloads
}
