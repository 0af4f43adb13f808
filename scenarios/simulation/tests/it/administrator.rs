//! Changes the membership and recovers from disasters, with the requests that the commands of the manual send.

use serde_json::{Value, json};

use crate::{
    cluster::Volume,
    invariants::{Invariant, Outcome, PATIENCE, Violation},
    mesh::{Mesh, Promise},
};

impl Mesh {
    /// Tries a command amid the current faults. If it fails, ends the faults and repeats the command until it succeeds.
    pub fn insist(&mut self, mut command: impl FnMut(&mut Self) -> Result<(), String>) -> Outcome {
        let mut deadline = None;
        while let Err(reason) = command(self) {
            self.log(format_args!("  {reason:.300}"));
            if self.now >= *deadline.get_or_insert(self.now + PATIENCE) {
                return Err(Violation { invariant: Invariant::SurvivorsGoOn, reason });
            }
            self.heal();
            self.run_ms(1000);
        }
        Ok(())
    }

    /// Starts a mesh of this many clusters.
    pub fn found(&mut self, size: usize) -> Outcome {
        let first = self.install();
        self.insist(|mesh| mesh.post(first, "/bootstrap", &json!({})).map(drop))?;
        (1..size).try_for_each(|_| self.add_cluster(first))?;
        self.settle()
    }

    pub fn add_cluster(&mut self, issuer: usize) -> Outcome {
        self.backup = None;
        let new = self.install();
        // Only an operator may give away the name of a former member.
        let is_reused = self.clusters[..new].iter().any(|earlier| earlier.name == self.clusters[new].name);
        self.join(new, if is_reused { self.operators[0] } else { issuer })
    }

    fn join(&mut self, at: usize, issuer: usize) -> Outcome {
        self.log(format_args!("  {} joins at {}", self.clusters[at].name, self.clusters[issuer].name));
        let request = json!({ "cluster": self.clusters[at].name });
        let mut token = json!(null);
        self.insist(|mesh| mesh.post(issuer, "/tokens", &request).map(|issued| token = issued["token"].clone()))?;
        self.insist(|mesh| mesh.post(at, "/join", &json!({ "token": token })).map(drop))
    }

    pub fn set_operators(&mut self, operators: Vec<usize>) -> Outcome {
        let request = json!({ "clusters": self.names(&operators) });
        self.log(format_args!("  {request}"));
        let acting = self.operators[0];
        self.record_operators(operators);
        self.insist(|mesh| match mesh.post(acting, "/operators", &request) {
            // An attempt without an answer has succeeded, and has taken the right to repeat it.
            Err(_) if !mesh.operators.contains(&acting) && mesh.is_known_to_all() => Ok(()),
            result => result.map(drop),
        })
    }

    fn is_known_to_all(&self) -> bool {
        self.active().into_iter().all(|at| self.knows_membership(at))
    }

    fn record_operators(&mut self, operators: Vec<usize>) {
        // A cancellation counts only where it arrives while its cluster is an operator.
        self.promises.retain(|_, promise| !matches!(promise, Promise::CancelledBy(by) if !operators.contains(by)));
        self.operators = operators;
        self.backup = None;
    }

    fn record_ejection(&mut self, at: usize) {
        // Only the latest of the ejected clusters keeps running, which bounds the cost of a run.
        self.clusters.iter_mut().filter(|cluster| cluster.is_ejected).for_each(|cluster| cluster.kill());
        self.clusters[at].is_ejected = true;
        for promise in self.promises.values_mut() {
            if matches!(promise, Promise::InForce { origin, .. } if *origin == at) {
                *promise = Promise::Ended;
            }
        }
        self.record_operators(self.operators.iter().copied().filter(|operator| *operator != at).collect());
    }

    pub fn eject(&mut self, at: usize) -> Outcome {
        let Some(acting) = self.operators.iter().copied().find(|operator| *operator != at) else { return Ok(()) };
        let name = self.clusters[at].name.clone();
        let key = self.clusters[at].key.clone();
        let has_ejected = |mesh: &Self, other: usize| {
            let records = mesh.clusters[other].open_member().map(|member| member.store.members()).unwrap_or_default();
            records.iter().any(|record| record.ejected && record.federation_key == key)
        };
        self.insist(|mesh| if mesh.knows_membership(acting) { Ok(()) } else { Err("the operator is behind".into()) })?;
        self.insist(|mesh| match mesh.post(acting, "/eject", &json!({ "cluster": name })) {
            Ok(ejected) if ejected["local"] == true => Err(format!("only ejected locally: {ejected}")),
            Err(_) if mesh.others(&[at]).into_iter().all(|other| has_ejected(mesh, other)) => Ok(()),
            // The cluster is the only voter of two. The next attempt ejects it.
            Err(refusal) if refusal.contains("move the vote first") => {
                let successor = json!({ "cluster": mesh.clusters[acting].name });
                mesh.post(at, "/vote", &successor).and(Err(refusal))
            }
            result => result.map(drop),
        })?;
        self.record_ejection(at);
        Ok(())
    }

    /// Makes sure that a copy of the membership survives the loss of these members. Other survivors may be behind.
    fn keep_a_copy(&mut self, doomed: &[usize]) -> Outcome {
        if self.others(doomed).into_iter().any(|at| self.knows_membership(at)) { Ok(()) } else { self.settle() }
    }

    /// Lets a member run with other files for a while, and then lets it join again.
    pub fn replace_disk(&mut self, at: usize, files: Volume) -> Outcome {
        self.keep_a_copy(&[at])?;
        self.clusters[at].replace_member_files(files);
        self.heal();
        self.run_ms(3000);
        self.clusters[at].replace_member_files(Volume::empty());
        self.heal();
        self.run_ms(8000);
        let operator = self.operators.iter().copied().find(|operator| *operator != at);
        if operator.is_none_or(|operator| self.status(operator)["quorum"] != true) {
            self.take_over("lost_state", &[at])?;
        }
        let issuer = self.operators.iter().copied().find(|operator| *operator != at).unwrap();
        self.join(at, issuer)
    }

    /// Loses clusters for good. After the takeover one of them returns, and tries to eject a survivor.
    pub fn lose_clusters(&mut self, lost: &[usize]) -> Outcome {
        self.keep_a_copy(lost)?;
        // The new operator continues some of these operations, as far as its control knows them.
        self.promises.retain(|_, promise| !matches!(promise, Promise::InForce { origin, .. } if lost.contains(origin)));
        for at in lost {
            self.clusters[*at].kill();
            self.record_ejection(*at);
        }
        self.take_over("lost", lost)?;
        self.clusters[lost[0]].start();
        self.run_ms(100);
        let victim = self.clusters[self.operators[0]].name.clone();
        let _ = self.post(lost[0], "/eject", &json!({ "cluster": victim, "force": true }));
        Ok(())
    }

    fn take_over(&mut self, option: &str, absent: &[usize]) -> Outcome {
        let survivors = self.others(absent);
        let operator = self.pick(&survivors);
        let request = json!({ option: self.names(absent), "operators": self.names(&[operator]) });
        self.log(format_args!("  takeover {request}"));
        self.record_operators(vec![operator]);
        self.insist(|mesh| mesh.preview_takeover(&survivors, request.clone()))?;
        self.insist(|mesh| {
            let answers: Vec<_> = survivors.iter().map(|at| mesh.post(*at, "/takeover", &request)).collect();
            let answers = answers.into_iter().collect::<Result<Vec<_>, _>>()?;
            let waiting = answers.iter().find(|progress| progress["phase"] != "done");
            waiting.map_or(Ok(()), |one| Err(format!("{} is {}: {}", one["cluster"], one["phase"], one["waiting_for"])))
        })
    }

    /// Checks that each survivor waits for one that knows all survivors. Members that have missed a join would otherwise
    /// take over without the new cluster.
    fn preview_takeover(&mut self, survivors: &[usize], mut request: Value) -> Result<(), String> {
        request["dry_run"] = true.into();
        let plans = survivors.iter().map(|at| self.post(*at, "/takeover", &request)).collect::<Result<Vec<_>, _>>()?;
        let lists = |plan: &Value, other: &Value| plan["survivors"].as_array().unwrap().contains(&other["cluster"]);
        let informed: Vec<_> = plans.iter().filter(|plan| plans.iter().all(|other| lists(plan, other))).collect();
        let behind = plans.iter().find(|plan| !informed.iter().any(|other| lists(plan, other)));
        behind.map_or(Ok(()), |plan| Err(format!("too few survivors: {plan}")))
    }

    /// All members lose their disks, and a backup is restored. If the backup is current, all controls lose their files too.
    pub fn restore(&mut self) -> Outcome {
        self.settle()?;
        let operator = self.operators[0];
        let older = self.backup.take();
        let is_current = older.is_none();
        self.log(format_args!("  {} restores; the backup is current: {is_current}", self.clusters[operator].name));
        let backup = older.unwrap_or_else(|| self.request(operator, "GET", "/backup", vec![]).unwrap());
        for at in self.active() {
            self.clusters[at].replace_member_files(Volume::empty());
            if is_current {
                self.clusters[at].replace_control_files(Volume::empty());
            }
        }
        self.heal();
        self.run_ms(100);
        self.insist(|mesh| mesh.request(operator, "POST", "/restore", backup.clone()).map(drop))?;
        self.others(&[operator]).into_iter().try_for_each(|at| self.join(at, operator))?;
        // Until the controls have published again, they have the only copy of what is newer than the backup.
        self.settle()
    }
}
