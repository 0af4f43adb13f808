//! Decides which calls each report lists, and describes the workload that made them.

use std::time::Duration;

use isthmus_runtime::feed::Reporter;
use isthmus_wire::feed::CallReport;
use tokio::sync::watch;

use crate::{
    clock::now,
    config::Settings,
    telemetry::{calls::Selection, metadata::workload_metadata},
    worker::Shared,
};

/// The time between reports of the calls that are in use.
const USED_INTERVAL: Duration = Duration::from_secs(5);
/// The time between reports of all calls. They make up for reports that a full queue has dropped.
const ALL_INTERVAL: Duration = Duration::from_secs(3600);

/// When the calls of a workload were last reported.
pub(super) struct Schedule {
    connected: watch::Receiver<bool>,
    used_at: Duration,
    all_at: Duration,
}

impl Schedule {
    pub(super) fn new(reporter: &Reporter) -> Self {
        Self { connected: reporter.connected(), used_at: now(), all_at: now() }
    }

    pub(super) fn next(&mut self, now: Duration) -> Selection {
        let connected = self.connected.borrow_and_update();
        // Control has missed the reports since the last stream, and may have lost its disk.
        let is_new_stream = *connected && connected.has_changed();
        if is_new_stream || now >= self.all_at + ALL_INTERVAL {
            self.all_at = now;
            Selection::All
        } else if now >= self.used_at + USED_INTERVAL {
            self.used_at = now;
            Selection::Used
        } else {
            Selection::New
        }
    }
}

/// Returns the selected calls. `None`: there is nothing to report.
pub(super) fn collect(shared: &Shared, selection: Selection) -> Option<CallReport> {
    let report = shared.calls.collect(selection, now());
    (!report.calls.is_empty() || report.dropped.is_some()).then(|| CallReport {
        workload: lasting_name(&shared.config),
        labels: shared.labels.for_enforcement().iter().map(|(name, value)| (name.clone(), value.clone())).collect(),
        address: shared.config.common.address.to_string(),
        is_ingress: shared.config.ingress.is_some(),
        ..report
    })
}

/// Returns a name that outlasts the pod. Without an owner, such as a Deployment, only the labels tell which pods are alike.
fn lasting_name(config: &Settings) -> String {
    config.workload.clone().unwrap_or_else(|| {
        let metadata = workload_metadata(config);
        match metadata.canonical_revision.as_str() {
            "" => metadata.canonical_service,
            revision => format!("{}-{revision}", metadata.canonical_service),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{Selection::*, *};

    #[test]
    fn all_calls_are_reported_on_a_new_stream_and_once_an_hour() {
        let (stream, connected) = watch::channel(true);
        let mut schedule = Schedule { connected, used_at: Duration::ZERO, all_at: Duration::ZERO };
        let mut at = |seconds| schedule.next(Duration::from_secs(seconds));
        assert_eq!([at(1), at(5), at(6)], [New, Used, New]);
        stream.send_replace(false);
        stream.send_replace(true);
        assert_eq!([at(7), at(8), at(3606), at(3607)], [All, New, Used, All]);
    }
}
