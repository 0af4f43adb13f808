//! Elects one leader among several replicas with a Lease (`coordination.k8s.io/v1`), as Kubernetes' own components do.
//! Only the leader writes shared objects. While the API server is unreachable there is no leader, and no replica could
//! write.
//!
//! A former leader then becomes [`LeaderStatus::Disconnected`], not a follower: tasks that do not write to the API
//! server go on.

pub mod candidate;

use std::time::Duration;

use isthmus_runtime::{drain::Drain, errors::root_cause, logs::OnChange};
use k8s_openapi::{
    api::coordination::v1::{Lease, LeaseSpec},
    apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta},
    jiff::Timestamp,
};
use kube::{Api, Client, api::PostParams};
use tokio::{sync::watch, time::Instant};

use candidate::{Candidate, LEASE_DURATION, LeaseAction, LeaseRecord};

/// Name of the Lease for the replicas of control.
pub const CONTROL_LEASE: &str = "isthmus-control";
/// Separates the process name from its random suffix in the holder identity.
const ID_SEPARATOR: char = '_';
/// Interval between attempts to acquire or renew the Lease.
const RETRY_PERIOD: Duration = Duration::from_secs(2);
/// A request is abandoned after this time and tried again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Role of this replica in the election.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaderStatus {
    /// No attempt was made yet.
    #[default]
    Unknown,
    /// This replica is the leader.
    Leader,
    /// Another replica is the leader.
    Follower,
    /// The API server does not respond: this replica is not the leader, and whether there is one is unknown.
    Disconnected,
}

impl LeaderStatus {
    /// Returns true for the leader.
    #[must_use]
    pub fn is_leader(self) -> bool {
        self == Self::Leader
    }
}

/// Takes part in an election.
pub struct LeaderElector {
    api: Api<Lease>,
    lease_name: String,
    candidate: Candidate,
    started_at: Instant,
    last_failure: OnChange,
}

impl LeaderElector {
    /// Creates a candidate for a Lease. `name` identifies the process; a random suffix makes the identity unique.
    #[must_use]
    pub fn new(client: Client, namespace: &str, lease: &str, name: &str) -> Self {
        let candidate = Candidate::new(format!("{name}{ID_SEPARATOR}{:016x}", fastrand::u64(..)));
        let (api, lease_name) = (Api::namespaced(client, namespace), lease.to_owned());
        Self { api, lease_name, candidate, started_at: Instant::now(), last_failure: OnChange::default() }
    }

    /// Takes part until the drain and publishes the role. At the end a leader releases the Lease, so that another
    /// replica takes over at once.
    pub async fn run(mut self, status: watch::Sender<LeaderStatus>, drain: Drain) {
        loop {
            let until = self.candidate.leader_until(self.now());
            let timeout = until.map_or(REQUEST_TIMEOUT, |until| REQUEST_TIMEOUT.min(until.saturating_sub(self.now())));
            let result = tokio::select! {
                () = drain.draining() => break,
                result = tokio::time::timeout(timeout, self.try_acquire_or_renew()) => result,
            };
            let has_responded = matches!(&result, Ok(result) if result.as_ref().err().is_none_or(is_conflict));
            self.log_result(result.unwrap_or(Ok(())));
            let until = self.candidate.leader_until(self.now());
            self.update_status(
                &status,
                match (until, has_responded) {
                    (Some(_), _) => LeaderStatus::Leader,
                    (None, true) => LeaderStatus::Follower,
                    (None, false) => LeaderStatus::Disconnected,
                },
            );
            let wait = until.map_or(RETRY_PERIOD, |until| RETRY_PERIOD.min(until.saturating_sub(self.now())));
            tokio::select! {
                () = drain.draining() => break,
                () = tokio::time::sleep(wait) => {}
            }
        }
        let was_leader = self.candidate.leader_until(self.now()).is_some();
        self.update_status(&status, LeaderStatus::Follower);
        if was_leader {
            let _ = tokio::time::timeout(REQUEST_TIMEOUT, self.release()).await;
        }
    }

    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    fn update_status(&self, status: &watch::Sender<LeaderStatus>, current: LeaderStatus) {
        let changed = status.send_if_modified(|previous| std::mem::replace(previous, current) != current);
        if changed {
            let (lease, name) = (&self.lease_name, self.candidate.identity());
            tracing::info!(lease, name, status = ?current, "the role of this replica in the leader election has changed");
        }
    }

    fn log_result(&mut self, result: Result<(), kube::Error>) {
        let Err(error) = result else {
            self.last_failure.clear();
            return;
        };
        let (lease, reason) = (&self.lease_name, explain(&error));
        if !is_conflict(&error) && self.last_failure.is_new(&reason) {
            tracing::warn!(lease, reason, "this replica cannot take part in the leader election now; retrying");
        }
    }

    async fn try_acquire_or_renew(&mut self) -> Result<(), kube::Error> {
        let lease = self.api.get_opt(&self.lease_name).await?;
        let sent_at = self.now();
        let LeaseAction::Write(transitions) = self.candidate.observe(lease.as_ref().map(lease_record), sent_at) else {
            return Ok(());
        };
        let identity = self.candidate.identity().to_owned();
        self.write_lease(lease, identity, transitions).await?;
        self.candidate.on_written(sent_at);
        Ok(())
    }

    /// Replaces the version that was read; the API server reports a conflict if another replica has written since.
    async fn write_lease(&self, current: Option<Lease>, holder: String, transitions: i32) -> Result<(), kube::Error> {
        let now = Some(MicroTime(Timestamp::now()));
        let previous = current.as_ref().and_then(|lease| lease.spec.clone()).unwrap_or_default();
        let is_renewal = previous.holder_identity.as_ref() == Some(&holder);
        let spec = LeaseSpec {
            acquire_time: if is_renewal { previous.acquire_time } else { now.clone() },
            renew_time: now,
            holder_identity: Some(holder),
            lease_duration_seconds: i32::try_from(LEASE_DURATION.as_secs()).ok(),
            lease_transitions: Some(transitions),
            ..LeaseSpec::default()
        };
        let metadata = ObjectMeta { name: Some(self.lease_name.clone()), ..ObjectMeta::default() };
        let params = PostParams::default();
        match current {
            None => self.api.create(&params, &Lease { metadata, spec: Some(spec) }).await?,
            Some(lease) => self.api.replace(&self.lease_name, &params, &Lease { spec: Some(spec), ..lease }).await?,
        };
        Ok(())
    }

    async fn release(&mut self) -> Result<(), kube::Error> {
        self.candidate.on_released();
        let lease = self.api.get_opt(&self.lease_name).await?;
        match lease.as_ref().map(lease_record) {
            Some(record) if record.holder == self.candidate.identity() => {
                self.write_lease(lease, String::new(), record.transitions).await
            }
            _ => Ok(()),
        }
    }
}

/// Name of the process that holds a Lease; `None` if no process does, or if it cannot be read.
pub async fn lease_holder(client: &Client, namespace: &str, lease: &str) -> Option<String> {
    let result = Api::<Lease>::namespaced(client.clone(), namespace).get_opt(lease).await;
    let lease_object =
        result.map_err(|error| tracing::debug!(reason = explain(&error), lease, "a Lease cannot be read")).ok()??;
    lease_record(&lease_object).holder.rsplit_once(ID_SEPARATOR).map(|(name, _)| name.to_owned())
}

/// Another replica changed the Lease first.
fn is_conflict(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 409)
}

fn explain(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if status.code == 403 => {
            format!("{}; the role needs `get`, `create` and `update` of leases", status.message)
        }
        kube::Error::Api(status) => status.message.clone(),
        error => root_cause(error),
    }
}

fn lease_record(lease: &Lease) -> LeaseRecord {
    let spec = lease.spec.clone().unwrap_or_default();
    let seconds = spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
    LeaseRecord {
        holder: spec.holder_identity.unwrap_or_default(),
        resource_version: lease.metadata.resource_version.clone().unwrap_or_default(),
        duration: seconds.map_or(LEASE_DURATION, Duration::from_secs),
        transitions: spec.lease_transitions.unwrap_or(0),
    }
}
