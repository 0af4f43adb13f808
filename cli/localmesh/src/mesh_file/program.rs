//! A program of a mesh file, after its check.

use std::{collections::BTreeMap, ffi::OsString};

use anyhow::{Result, ensure};

use super::{
    command::Command,
    format::ProgramEntry,
    source::{Mistake, at, at_given},
};
use crate::{
    plan::{
        ClusterPlan,
        workload_spec::{AddedWorkload, DEFAULT_NAMESPACE, PortForward, WorkloadSpec},
    },
    state::StateDir,
    stop::{StopSettings, parse_grace_period},
    supervisor::{Invocation, RestartPolicy},
};

const MAX_REPLICAS: usize = 20;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Program {
    pub(super) name: String,
    pub(super) copies: Vec<WorkloadSpec>,
    pub(super) command: Command,
    /// `None`: it always restarts, except that a server must open its port in its first run.
    pub(super) restart: Option<RestartPolicy>,
    /// True if it is ready only once it has succeeded.
    pub(super) is_job: bool,
    /// `None`: it waits until all programs before it are ready.
    pub(super) depends_on: Option<BTreeMap<String, Stage>>,
    pub(super) forwards: Vec<String>,
    pub(super) stop: StopSettings,
}

/// How far the start of a program has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Waiting,
    Started,
    /// A server can be called, and a job has succeeded.
    Ready,
}

impl Program {
    /// Reads all that does not depend on other programs.
    pub(super) fn read(entry: &ProgramEntry, command: Command, clusters: &[ClusterPlan]) -> Result<Self, Mistake> {
        let restart = at_given(&entry.restart, |text| text.parse())?;
        let signal = at_given(&entry.stop_signal, |text| text.parse())?;
        let grace_period = at_given(&entry.stop_grace_period, |text| parse_grace_period(text))?;
        let forward = |text: &String| Ok(text.parse::<PortForward>()?.to_string());
        Ok(Self {
            name: entry.name.value.clone(),
            copies: read_copies(entry, clusters)?,
            command,
            restart,
            is_job: restart == Some(RestartPolicy::Never) && entry.ports.is_empty(),
            depends_on: None,
            forwards: entry.forward.iter().map(|text| at(text, forward)).collect::<Result<_, _>>()?,
            stop: StopSettings::new(signal, grace_period),
        })
    }

    pub(super) fn first_port(&self) -> Option<u16> {
        Some(self.copies.first()?.ports.first()?.target)
    }

    pub(super) fn clusters(&self) -> Vec<&str> {
        let mut clusters: Vec<_> = self.copies.iter().map(|spec| spec.cluster.as_str()).collect();
        clusters.dedup();
        clusters
    }

    pub(super) fn names_dependency(&self, name: &str) -> bool {
        self.depends_on.as_ref().is_some_and(|stages| stages.contains_key(name))
    }

    /// Returns the stage that an earlier program must reach before this program starts.
    pub(super) fn requires(&self, earlier: &Self) -> Stage {
        let Some(stages) = &self.depends_on else { return Stage::Ready };
        stages.get(&earlier.name).copied().unwrap_or(Stage::Waiting)
    }

    /// Returns the `isthmus run` of one copy.
    pub(super) fn invocation(&self, state: &StateDir, workload: &AddedWorkload) -> Invocation {
        let Command { words, directory, environment } = self.command.clone();
        let cluster = workload.spec.cluster.as_str();
        let mut arguments: Vec<OsString> = vec!["--state-dir".into(), state.path().into()];
        arguments.extend(["run", "--cluster", cluster, "--attach", &workload.name].map(Into::into));
        arguments.extend(self.forwards.iter().map(|forward| format!("--forward={forward}").into()));
        arguments.push(format!("--stop-signal={}", self.stop.signal).into());
        arguments.push(format!("--stop-grace-period={}ms", self.stop.grace_period.as_millis()).into());
        arguments.push("--".into());
        arguments.extend(words.into_iter().map(Into::into));
        let restart = self.restart.unwrap_or(RestartPolicy::Always);
        Invocation { arguments, environment, directory, restart, stop: self.stop }
    }
}

fn read_copies(entry: &ProgramEntry, all: &[ClusterPlan]) -> Result<Vec<WorkloadSpec>, Mistake> {
    let clusters = at_given(&entry.clusters, |names| find_clusters(names, all))?;
    let replicas = at_given(&entry.replicas, check_replicas)?.unwrap_or(1);
    let ports = entry.ports.iter().map(|port| at(port, |port| port.parse())).collect::<Result<Vec<_>, _>>()?;
    let mut copies = vec![];
    for cluster in clusters.unwrap_or_else(|| all.iter().collect()) {
        let spec = WorkloadSpec {
            namespace: entry.namespace.as_deref().unwrap_or(DEFAULT_NAMESPACE).into(),
            service_account: entry.service_account.clone(),
            labels: entry.labels.clone(),
            ports: ports.clone(),
            export: entry.export,
            ..WorkloadSpec::new(cluster.name.clone(), &entry.name.value)
        };
        at(&entry.name, |_| spec.check())?;
        let zones = cluster.zones.iter().cycle().take(replicas);
        copies.extend(zones.map(|zone| WorkloadSpec { zone: Some(zone.clone()), ..spec.clone() }));
    }
    Ok(copies)
}

fn find_clusters<'a>(names: &[String], all: &'a [ClusterPlan]) -> Result<Vec<&'a ClusterPlan>> {
    ensure!(!names.is_empty(), "the list of clusters is empty; leave it out to run the program in all clusters");
    let known: Vec<_> = all.iter().map(|cluster| cluster.name.as_str()).collect();
    for name in names {
        ensure!(known.contains(&name.as_str()), "no cluster {name:?} in this file, only {}", known.join(", "));
    }
    Ok(all.iter().filter(|cluster| names.iter().any(|name| name == cluster.name.as_str())).collect())
}

fn check_replicas(replicas: &usize) -> Result<usize> {
    ensure!((1..=MAX_REPLICAS).contains(replicas), "a program has 1 to {MAX_REPLICAS} replicas in a cluster");
    Ok(*replicas)
}
