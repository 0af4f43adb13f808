//! The current labels of a workload, by which routes, policies, filters and Telemetry objects select it.

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::ArcSwap;
use tokio::sync::watch;

use super::Settings;

type Pairs = BTreeMap<String, String>;

/// The labels of one workload. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Labels {
    current: Arc<ArcSwap<Pairs>>,
    /// The labels with which an ingress has started.
    of_ingress: Option<Arc<Pairs>>,
    changes: watch::Sender<()>,
}

impl Labels {
    pub(crate) fn of(config: &Settings) -> Self {
        let initial = Arc::new(config.labels.clone());
        let of_ingress = config.ingress.is_some().then(|| Arc::clone(&initial));
        Self { current: Arc::new(ArcSwap::new(initial)), of_ingress, changes: watch::Sender::default() }
    }

    pub(crate) fn current(&self) -> Arc<Pairs> {
        self.current.load_full()
    }

    /// Returns the labels for routes, policies and filters. An ingress serves the Gateways that selected it at its start,
    /// so it must keep what protects them.
    pub(crate) fn for_enforcement(&self) -> Arc<Pairs> {
        self.of_ingress.clone().unwrap_or_else(|| self.current())
    }

    /// Returns true if the labels have changed.
    pub(crate) fn replace(&self, labels: Pairs) -> bool {
        let labels = Arc::new(labels);
        self.changes.send_if_modified(|()| self.current.swap(Arc::clone(&labels)) != labels)
    }

    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }
}
