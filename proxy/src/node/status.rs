//! What the admin port and the metrics know of each instance.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use axum::Router;
use isthmus_mesh::name::qualify_pod;
use parking_lot::Mutex;
use prometheus::Registry;
use serde::Serialize;

use super::scheduler::Account;
use crate::{listeners::pod::Connections, telemetry::Metrics};

/// The label that tells the series of the pods apart.
pub(super) const POD_LABEL: &str = "served_pod";

/// Where an instance stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Phase {
    /// It waits for its certificate or its configuration.
    #[default]
    Starting,
    Serving,
    /// The pod leaves the mesh. It is no longer registered.
    Withdrawn,
    /// It takes no new connections.
    Retired,
}

impl Phase {
    pub(super) const ALL: [Self; 4] = [Self::Starting, Self::Serving, Self::Withdrawn, Self::Retired];

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Serving => "serving",
            Self::Withdrawn => "withdrawn",
            Self::Retired => "retired",
        }
    }
}

/// One instance.
#[derive(Default)]
pub(super) struct Status {
    pub(super) uid: String,
    /// Set once control has sent the pod.
    pub(super) pod: OnceLock<PodName>,
    pub(super) phase: Mutex<Phase>,
    /// Why it is still starting.
    pub(super) error: Mutex<Option<String>>,
    pub(super) connections: Arc<Connections>,
    pub(super) account: Arc<Account>,
    /// Set once it has its certificate.
    pub(super) workload: OnceLock<Exposed>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct PodName {
    pub(super) namespace: String,
    pub(super) name: String,
}

impl PodName {
    /// Returns the value of [`POD_LABEL`].
    pub(super) fn qualified(&self) -> String {
        qualify_pod(&self.name, &self.namespace)
    }
}

/// What a sidecar of the pod would have on its ports.
pub(super) struct Exposed {
    pub(super) routes: Router,
    pub(super) registry: Registry,
    pub(super) metrics: Metrics,
}

/// All instances, the oldest first. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Statuses(Arc<Mutex<Vec<Arc<Status>>>>);

impl Statuses {
    pub(super) fn add(&self, status: Arc<Status>) {
        self.0.lock().push(status);
    }

    pub(super) fn remove(&self, status: &Arc<Status>) {
        self.0.lock().retain(|other| !Arc::ptr_eq(other, status));
    }

    pub(super) fn all(&self) -> Vec<Arc<Status>> {
        self.0.lock().clone()
    }

    /// Returns the newest instance of each pod, by the value of [`POD_LABEL`]. An older one only ends its connections.
    pub(super) fn newest(&self) -> BTreeMap<String, Arc<Status>> {
        self.all().into_iter().filter_map(|status| Some((status.pod.get()?.qualified(), status))).collect()
    }
}
