//! Tells of what has happened to a pod in one place, so that metrics, log and Events cannot disagree.

use isthmus_mesh::model::NodePod;
use isthmus_runtime::feed::{CaptureEvent, Report, Reporter, capture_event::Kind};

use crate::{metrics::Metrics, pods::Event};

/// The outputs. Clones share them.
#[derive(Clone)]
pub(crate) struct Announcer {
    pub(crate) metrics: Metrics,
    pub(crate) reporter: Reporter,
}

impl Announcer {
    pub(crate) fn announce(&self, pod: &NodePod, event: Event) {
        let NodePod { namespace, name, .. } = pod;
        match event {
            Event::Captured => {
                self.metrics.captures_by_scan.inc();
                tracing::info!(namespace, pod = name, "captured the traffic of a pod");
            }
            Event::CapturedByPlugin => {
                self.metrics.captures_by_plugin.inc();
                tracing::info!(namespace, pod = name, "captured the traffic of a new sandbox");
            }
            Event::Repaired => {
                self.metrics.repairs.inc();
                tracing::warn!(namespace, pod = name, "restored the rules of a pod, which were missing or changed");
                self.report(pod, Kind::Repaired, String::new());
            }
            Event::Failed { cause, is_new } => {
                self.metrics.failures.inc();
                if is_new {
                    tracing::error!(namespace, pod = name, cause, "cannot capture the traffic of a pod");
                }
                // Each failure is reported, because a report is lost while control is away, and Events expire.
                self.report(pod, Kind::Failed, cause);
            }
        }
    }

    fn report(&self, pod: &NodePod, kind: Kind, cause: String) {
        let event = CaptureEvent { pod_uid: pod.uid.clone(), kind: kind.into(), cause };
        self.reporter.report(Report { capture_events: vec![event], ..Report::default() });
    }
}
