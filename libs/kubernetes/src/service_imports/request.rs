//! The requests of the writers: each has a time limit, and its failure says what was refused and why.

use std::time::Duration;

use futures_util::{Stream, stream};
use isthmus_runtime::{errors::root_cause, logs::OnChange};
use kube::{
    Api, Client,
    api::{DeleteParams, Patch, PatchParams},
    core::DynamicObject,
};
use serde_json::Value;
use tokio::time::Instant;

use crate::{owner_reference, reconcile::Schedule, shared_secret::FIELD_MANAGER};

/// The label of the objects that the writers manage. Its value is the field manager.
pub(super) const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
/// How often the objects that have changed are compared with what was written. A repair at each event would race with a
/// controller that writes the same objects.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// A request is abandoned after this time. An admission webhook has 10 s by default, and its error says more.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// A request that has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}: {cause}")]
pub(super) struct Failure {
    what: String,
    cause: String,
    /// True if the object or its namespace does not exist, or if the namespace is being deleted.
    pub(super) is_gone: bool,
}

/// Awaits a request about `what`, such as `ServiceImport shop/cart`.
pub(super) async fn send<T>(what: &str, request: impl Future<Output = Result<T, kube::Error>>) -> Result<T, Failure> {
    let failure = |cause: String, is_gone| Failure { what: what.to_owned(), cause, is_gone };
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(kube::Error::Api(status))) => {
            let mut causes = status.details.iter().flat_map(|details| &details.causes);
            let is_terminating = causes.any(|cause| cause.reason == "NamespaceTerminating");
            Err(failure(status.message.clone(), status.code == 404 || is_terminating))
        }
        Ok(Err(error)) => Err(failure(root_cause(&error), false)),
        Err(_) => Err(failure("the API server does not respond".into(), false)),
    }
}

/// Creates or changes an object by server-side apply, and returns it.
pub(super) async fn apply(
    api: &Api<DynamicObject>,
    what: &str,
    name: &str,
    manifest: &Value,
) -> Result<DynamicObject, Failure> {
    send(what, api.patch(name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(manifest))).await
}

/// The same for the status.
pub(super) async fn apply_status(
    api: &Api<DynamicObject>,
    what: &str,
    name: &str,
    manifest: &Value,
) -> Result<DynamicObject, Failure> {
    send(what, api.patch_status(name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(manifest))).await
}

/// Deletes an object, if it exists.
pub(super) async fn delete(api: &Api<DynamicObject>, what: &str, name: &str) -> Result<(), Failure> {
    match send(what, api.delete(name, &DeleteParams::default())).await {
        Err(failure) if !failure.is_gone => Err(failure),
        _ => Ok(()),
    }
}

/// Returns the owner reference for the objects at once, and then at each resync. A failure is logged, and the request is
/// repeated.
pub(super) fn resyncs(client: &Client) -> impl Stream<Item = Option<Value>> {
    let schedule = Schedule::new(RESYNC_INTERVAL, (Duration::from_millis(500), RESYNC_INTERVAL));
    stream::unfold((schedule, Duration::ZERO), move |(mut schedule, mut delay)| async move {
        loop {
            tokio::time::sleep(delay).await;
            let owner = send("the owner of the objects of imports", owner_reference::find(client)).await;
            let result = owner.as_ref().map(|_| ()).map_err(Failure::to_string);
            delay = schedule.delay_after(result, |reason| {
                tracing::warn!(reason, "the owner of the objects of imports could not be read; retrying");
            });
            if let Ok(owner) = owner {
                return Some((owner, (schedule, delay)));
            }
        }
    })
}

/// Keeps the log quiet while many writes fail: a reason is logged once, and at most one for each resync.
#[derive(Default)]
pub(super) struct FailureLog {
    last_reason: OnChange,
    logged_at: Option<Instant>,
}

impl FailureLog {
    /// Returns true if this failure is to be logged.
    pub(super) fn admits(&mut self, reason: &str, now: Instant) -> bool {
        let is_admitted =
            self.logged_at.is_none_or(|at| now >= at + RESYNC_INTERVAL) && self.last_reason.is_new(reason);
        if is_admitted {
            self.logged_at = Some(now);
        }
        is_admitted
    }
}
