//! `isthmus switchover`: moves a single-active service to another cluster. The clusters have all state, so the command
//! continues wherever an earlier command has stopped.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::join_all;
use http::Method;
use isthmus_access::target::{ControlPlane, MeshTarget};
use isthmus_api::{SwitchoverRequest, SwitchoverRow};
use isthmus_args::{ControlSelector, SwitchoverArgs, parse_service};
use isthmus_client::admin;
use isthmus_mesh::{
    failover_policy::SwitchMode,
    name::{ClusterName, ServiceName},
    single_active::Command,
    statement::single_active::{Phase, Record},
};
use isthmus_output::{stderr, stdout, terminal};
use tokio::time::Instant;

use crate::failover::{ControlPlanes, TIMEOUT, current_user, send_with_login, unreachable_warnings};

const PATH: &str = "/api/switchovers";
/// Clients wait during a switchover, so its steps follow each other closely.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a forced switchover tries to tell the other clusters, some of which are lost.
const TELL_TIMEOUT: Duration = Duration::from_secs(2);

struct Switchover<'a> {
    args: &'a SwitchoverArgs,
    service: ServiceName,
    controls: ControlPlanes,
}

/// Runs `isthmus switchover`.
pub async fn run(target: &MeshTarget, args: SwitchoverArgs) -> Result<()> {
    let service = parse_service(&args.service)?;
    let controls = ControlPlanes::select(target, &ControlSelector::default()).await?;
    let switchover = Switchover { args: &args, service, controls };
    let latest = switchover.latest(true).await?;
    let row = match &args.to {
        Some(to) => match switchover.switch(&latest.record, to).await {
            Ok(row) => row,
            Err(error) => bail!("{error:#}{}", switchover.advice(&latest.record).await),
        },
        None if args.abort => switchover.abort(&latest.record).await?,
        None => latest,
    };
    if args.output.is_table() {
        stdout::write_line(format!("{}: {}", row.service, row.record));
        row.problems.iter().for_each(|problem| stdout::write_line(format!("! {problem}")));
    } else {
        stdout::write_line(args.output.document(&row)?);
    }
    Ok(())
}

impl Switchover<'_> {
    /// Returns the row with the greatest record, with the problems that any cluster sees.
    async fn latest(&self, warns: bool) -> Result<SwitchoverRow> {
        let responses = self.controls.query::<Vec<SwitchoverRow>>(PATH).await?;
        if warns {
            unreachable_warnings(&responses.unreachable).lines().for_each(stderr::write_line);
        }
        let service = &self.service;
        let rows = responses.by_cluster.iter().flat_map(|(_, rows)| rows).filter(|row| row.service == *service);
        let problems: BTreeSet<_> = rows.clone().flat_map(|row| row.problems.clone()).collect();
        let latest =
            rows.max_by_key(|row| (row.record.clone(), row.cluster == row.record.active)).with_context(|| {
                format!(
                    "there is no single-active service {service}; check the name, and that a FailoverPolicy with \
                     spec.singleActive lists it (`isthmus failover status` shows rejected policies)"
                )
            })?;
        Ok(SwitchoverRow { problems: problems.into_iter().collect(), ..latest.clone() })
    }

    /// Says what a failed command has left behind. Another command may have intervened, so the clusters are asked.
    async fn advice(&self, before: &Record) -> String {
        match self.latest(false).await.map(|row| row.record) {
            Ok(record) if record.phase != Phase::Serving => {
                "; new connections are held: run the command again to go on, or take it back with --abort".into()
            }
            Ok(record) if record != *before => {
                format!("; clients now write in {}, so check that only its server is promoted", record.active)
            }
            _ => String::new(),
        }
    }

    async fn switch(&self, record: &Record, to: &ClusterName) -> Result<SwitchoverRow> {
        // Nothing is closed unless the new cluster could take over.
        let row = self.wait_for(to, |row| self.args.force || row.confirmed || row.serving || !row.may_serve).await?;
        ensure!(row.may_serve, "{to} cannot serve {}; export it there, and check constraints.never", self.service);
        let held = if self.args.force { self.force(row).await? } else { self.hand_over(record, to).await? };
        if let Phase::Holding { from } = &held.record.phase {
            let is_manual = held.mode == SwitchMode::Manual;
            if self.args.hold {
                stderr::write_line(format!("Promote the server in {to}, and run the command again without --hold."));
                return Ok(held);
            }
            ensure!(self.promote(from, to, is_manual).await?, "the server in {to} is not promoted yet");
            // In the other mode, the cluster opens by itself once an endpoint is ready.
            if is_manual {
                self.wait_for(to, |row| row.record != held.record || row.confirmed && row.ready).await?;
                self.send(to, Command::Release, &held.record).await?;
            }
        } else if self.args.promote.is_some() {
            stderr::write_line(format!("{to} is active already, so the command of --promote does not run."));
        }
        let row = self.wait_for(to, |row| row.serving).await?;
        if self.args.force || !row.unheard.is_empty() && row.record.term.forced > 0 {
            self.tell_others(&row.record).await;
        }
        Ok(row)
    }

    /// Brings the result of a forced switchover to the clusters that the command reaches, and the federation may not.
    async fn tell_others(&self, record: &Record) {
        let request = SwitchoverRequest { result: Some(record.clone()), ..self.request(Command::Force, record) };
        let others = self.controls.0.iter().filter(|control| control.cluster != record.active.as_str());
        join_all(others.map(|control| tokio::time::timeout(TELL_TIMEOUT, self.post(control, &request)))).await;
    }

    /// Returns the row of the new cluster once the old cluster has handed the service over.
    async fn hand_over(&self, record: &Record, to: &ClusterName) -> Result<SwitchoverRow> {
        let from = &record.active;
        match &record.phase {
            Phase::Serving | Phase::Holding { .. } if from == to => {}
            Phase::Closing { to: next } if next == to => {}
            Phase::Serving => {
                let lost = || format!("{from} cannot hand the service over (add --force if it is lost)");
                self.row(from).await.with_context(lost)?;
                // Clients would be held for as long as the two clusters do not hear each other.
                // A server that is not ready may become so by its promotion.
                let promotes = self.args.promote.is_some() || self.args.hold;
                let standby = self.wait_for(to, |row| !row.unheard.contains(from) && (row.ready || promotes)).await;
                if !standby.context("the switchover has not begun")?.ready {
                    stderr::write_line(format!("! {to} has no ready endpoint; connections are held until it has one"));
                }
                let is_ready =
                    |row: &SwitchoverRow| row.confirmed && row.record >= *record && !row.unheard.contains(to);
                self.wait_for(from, is_ready).await.context("the switchover has not begun")?;
                let closing = self.send(from, Command::Begin(to.clone()), record).await?;
                stderr::write_line(format!("{closing}."));
            }
            _ => bail!("another switchover is unfinished: {record}; finish it, or take it back with --abort"),
        }
        let arrived = self.wait_for(to, |row| row.record >= *record && row.record.active == *to).await;
        if arrived.is_err()
            && let Ok(old) = self.row(from).await
        {
            old.problems.iter().for_each(|problem| stderr::write_line(format!("! {problem}")));
        }
        arrived.with_context(|| format!("the handover from {from} has not arrived (add --force if it is lost)"))
    }

    async fn force(&self, row: SwitchoverRow) -> Result<SwitchoverRow> {
        let from = &row.record.active;
        if *from != row.cluster {
            stderr::write_line(format!(
                "! clients inside {from} may still write there until {from} learns of the switchover; stop its server if you can"
            ));
        }
        let record = self.send(&row.cluster, Command::Force, &row.record).await?;
        self.tell_others(&record).await;
        Ok(SwitchoverRow { record, ..row })
    }

    /// Lets the user promote the standby. Returns false if that has not happened.
    async fn promote(&self, from: &ClusterName, to: &ClusterName, is_needed: bool) -> Result<bool> {
        let Some(script) = &self.args.promote else {
            if !is_needed || self.args.confirm.yes {
                return Ok(true);
            }
            if !terminal::is_interactive() {
                stderr::write_line(format!("! there is no --promote, so the server in {to} counts as promoted"));
                return Ok(true);
            }
            return Ok(terminal::confirm(&format!("Promote the server in {to} now. Release the connections?"))?);
        };
        stderr::write_line(format!("{to} has taken over; running the command of --promote."));
        let mut shell = shell_command(script);
        shell.env("ISTHMUS_FROM", from.as_str()).env("ISTHMUS_TO", to.as_str());
        // The standard output is for the result, which may be JSON.
        let status = shell.stdout(std::io::stderr()).status().await.context("cannot start the shell for --promote")?;
        ensure!(status.success(), "the command of --promote has failed ({status})");
        Ok(true)
    }

    async fn abort(&self, record: &Record) -> Result<SwitchoverRow> {
        ensure!(record.phase != Phase::Serving, "no switchover is unfinished: {record}; switch back with --to");
        self.wait_for(&record.active, |row| row.confirmed && row.record >= *record).await?;
        let restored = self.send(&record.active, Command::Abort, record).await?;
        if restored.active != record.active {
            stderr::write_line(format!("! if the server in {} was promoted, make it a standby again", record.active));
        }
        self.wait_for(&restored.active, |row| row.serving && row.record >= restored).await
    }

    fn control(&self, cluster: &ClusterName) -> Result<&ControlPlane> {
        let control = self.controls.0.iter().find(|control| control.cluster == cluster.as_str());
        control.with_context(|| {
            let reached = Vec::from_iter(self.controls.0.iter().map(|control| control.cluster.as_str())).join(", ");
            format!("the command reaches {reached}, but not {cluster}; on Kubernetes, add its --context")
        })
    }

    async fn row(&self, cluster: &ClusterName) -> Result<SwitchoverRow> {
        let silent = || format!("control of {cluster} does not answer");
        let response = tokio::time::timeout(TIMEOUT, admin::get_json(self.control(cluster)?.admin_address, PATH)).await;
        let rows: Vec<SwitchoverRow> = serde_json::from_value(response.with_context(silent)?.with_context(silent)?)?;
        let row = rows.into_iter().find(|row| row.service == self.service);
        row.with_context(|| format!("no FailoverPolicy with singleActive applies to {} in {cluster}", self.service))
    }

    /// Asks a cluster until its row meets a condition. Its control plane may restart meanwhile.
    async fn wait_for(&self, cluster: &ClusterName, is_done: impl Fn(&SwitchoverRow) -> bool) -> Result<SwitchoverRow> {
        self.control(cluster)?;
        let began = Instant::now();
        loop {
            match self.row(cluster).await {
                Ok(row) if is_done(&row) => return Ok(row),
                _ if began.elapsed() < self.args.timeout => tokio::time::sleep(POLL_INTERVAL).await,
                Ok(row) => {
                    let unheard = row.unheard.iter().map(|peer| format!("nothing arrives from {peer}")).collect();
                    let unready = Vec::from_iter((!row.ready).then(|| format!("{cluster} has no ready endpoint")));
                    let state = [vec![row.record.to_string()], unready, unheard, row.problems].concat().join("; ");
                    bail!("after {:?}, {cluster} still reports: {state}", self.args.timeout);
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn send(&self, cluster: &ClusterName, command: Command, seen: &Record) -> Result<Record> {
        self.post(self.control(cluster)?, &self.request(command, seen)).await
    }

    fn request(&self, command: Command, seen: &Record) -> SwitchoverRequest {
        SwitchoverRequest {
            service: self.service.clone(),
            command,
            term: seen.term,
            result: None,
            author: current_user(),
            reason: self.args.reason.clone(),
        }
    }

    async fn post(&self, control: &ControlPlane, request: &SwitchoverRequest) -> Result<Record> {
        let body = serde_json::to_value(request)?;
        let response = send_with_login(control, Method::POST, PATH, &body, self.args.timeout).await?;
        serde_json::from_value(response).context("this release does not understand the response of control")
    }
}

fn shell_command(script: &str) -> tokio::process::Command {
    let mut shell = tokio::process::Command::new(if cfg!(windows) { "cmd" } else { "sh" });
    #[cfg(unix)]
    shell.arg("-c").arg(script);
    // cmd does not undo the usual quoting of arguments. With /S it removes exactly the outer quotes.
    #[cfg(windows)]
    shell.raw_arg(format!("/D /S /C \"{script}\""));
    shell
}
