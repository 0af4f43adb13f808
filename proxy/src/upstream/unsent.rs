//! Counts the requests to a service that the client's proxy has sent to no cluster.

use std::sync::atomic::{AtomicU64, Ordering};

use isthmus_mesh::ending::Ending;
use isthmus_wire::feed::{Calls, ServiceLoadReport};

/// The counts since the last load report.
#[derive(Default)]
pub(crate) struct Unsent {
    /// No cluster could take them.
    refused: AtomicU64,
    /// A route or a filter has answered them, with an error or with a 4xx.
    failed: AtomicU64,
    rejected: AtomicU64,
}

impl Unsent {
    pub(crate) fn record_refusal(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts an answer of the proxy itself, unless it is a success such as a redirect.
    pub(crate) fn record_answer(&self, ending: Ending, is_rejection: bool) {
        if ending.is_failure() {
            self.failed.fetch_add(1, Ordering::Relaxed);
        } else if is_rejection || ending == Ending::Throttled {
            self.rejected.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the counts as a report without a service, and resets them. `None`: nothing was counted.
    pub(crate) fn take(&self) -> Option<ServiceLoadReport> {
        let [refused, failed, rejected] =
            [&self.refused, &self.failed, &self.rejected].map(|count| count.swap(0, Ordering::Relaxed));
        let answered = failed + rejected;
        // The first bucket is that of the fastest answers.
        let calls = (answered > 0).then(|| Calls { latency: vec![answered], failed, rejected, ..Calls::default() });
        (refused + answered > 0).then(|| ServiceLoadReport { refused, calls, ..ServiceLoadReport::default() })
    }
}
