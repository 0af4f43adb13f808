//! Writes the trust roots of the local cluster into a ConfigMap in every namespace. A pod needs them before it can
//! connect to control, and it cannot mount a ConfigMap of another namespace. The ConfigMaps belong to control's
//! ClusterRole, so uninstalling the mesh deletes them.
//!
//! The ConfigMaps are watched, and only those that differ are written: even a patch that changes nothing passes every
//! admission webhook and fills the audit log.

mod tracker;

use std::{pin::pin, time::Duration};

use futures_util::StreamExt;
use isthmus_runtime::{drain::Drain, errors::root_cause};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client,
    api::{Patch, PatchParams},
    runtime::{WatchStreamExt, watcher},
};
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

pub use self::tracker::ROOTS_KEY;
use self::tracker::{LABELS, RESYNC_INTERVAL, Tracker};
use crate::{
    namespaces::Namespaces,
    owner_reference,
    reconcile::Schedule,
    shared_secret::FIELD_MANAGER,
    watch::{WatchBackoff, watch_config},
};

/// Name of the ConfigMaps.
pub const CONFIGMAP_NAME: &str = "isthmus-roots";

/// Keeps the current roots in all active namespaces, until the drain.
pub async fn run(client: Client, namespaces: Namespaces, mut roots: watch::Receiver<String>, drain: Drain) {
    let config = watch_config().fields(&format!("metadata.name={CONFIGMAP_NAME}"));
    let mut events = pin!(watcher(Api::<ConfigMap>::all(client.clone()), config).backoff(WatchBackoff::default()));
    let mut namespace_changes = namespaces.changed();
    let mut tracker = Tracker::default();
    let mut schedule = Schedule::new(RESYNC_INTERVAL, (Duration::from_millis(500), Duration::from_secs(30)));
    let mut next_run = Instant::now();
    loop {
        let must_run = tokio::select! {
            // Events come first, so that a run knows of what the other replica has written.
            biased;
            () = drain.draining() => return,
            Some(event) = events.next() => tracker.on_event(event),
            changed = namespace_changes.changed() => if changed.is_ok() { true } else { return },
            changed = roots.changed() => if changed.is_ok() { true } else { return },
            () = sleep_until(next_run), if tracker.is_ready() => true,
        };
        if !must_run || !tracker.is_ready() {
            continue;
        }
        let current = roots.borrow_and_update().clone();
        let result = reconcile_once(&client, &current, namespaces.active(), &mut tracker).await;
        // A namespace may refuse the ConfigMap permanently.
        let delay = schedule.delay_after(result, |reason| {
            tracing::warn!(reason, "the trust roots are not in every namespace yet; new pods there cannot start");
        });
        next_run = tracker.next_check().into_iter().fold(Instant::now() + delay, Instant::min);
    }
}

async fn reconcile_once(
    client: &Client,
    roots: &str,
    namespaces: Vec<String>,
    tracker: &mut Tracker,
) -> Result<(), String> {
    let now = Instant::now();
    let due = tracker.due_namespaces(namespaces, roots, now);
    if due.is_empty() {
        return Ok(());
    }
    let owner = owner_reference::find(client).await.map_err(|error| root_cause(&error))?;
    let owner_uid = owner.as_ref().and_then(|owner| owner.get("uid")?.as_str());
    let mut first_error = None;
    for name in due {
        if !tracker.is_current(&name, owner_uid)
            && let Err(error) = apply_configmap(client, &name, roots, owner.as_ref()).await
        {
            first_error.get_or_insert_with(|| format!("namespace {name}: {}", root_cause(&error)));
            continue;
        }
        tracker.mark_checked(name);
    }
    first_error.map_or(Ok(()), Err)
}

async fn apply_configmap(
    client: &Client,
    namespace: &str,
    roots: &str,
    owner: Option<&Value>,
) -> Result<(), kube::Error> {
    let configmap = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {
            "name": CONFIGMAP_NAME,
            "labels": Value::from_iter(LABELS),
            "ownerReferences": Vec::from_iter(owner),
        },
        "data": { ROOTS_KEY: roots },
    });
    let configmaps = Api::<ConfigMap>::namespaced(client.clone(), namespace);
    configmaps
        .patch(CONFIGMAP_NAME, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(configmap))
        .await
        .map(drop)
}
