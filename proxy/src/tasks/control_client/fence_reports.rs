//! Tells control whether this proxy is open or closed for the single-active services that it serves.

use std::{sync::Arc, time::Duration};

use isthmus_runtime::feed::{Report, Reporter};
use tokio::time::Instant;

use crate::worker::Shared;

/// Reports are repeated, because they are dropped while there is no stream.
const REPEAT_INTERVAL: Duration = Duration::from_millis(500);
/// Time between two looks at the connections that a switchover waits for.
const CLOSING_INTERVAL: Duration = Duration::from_millis(5);

/// Reports until the workload ends. A proxy that drains still has connections, so it goes on reporting.
pub(super) async fn send(shared: Arc<Shared>, reporter: Reporter) {
    let mut changes = shared.gates.changes();
    let mut sent = vec![];
    let mut sent_at = Instant::now();
    loop {
        let interval = if shared.gates.is_closing() { CLOSING_INTERVAL } else { REPEAT_INTERVAL };
        let fences = shared.gates.reports();
        let is_server = !fences.is_empty();
        if is_server && (fences != sent || sent_at.elapsed() >= REPEAT_INTERVAL) {
            reporter.report(Report { fences: fences.clone(), ..Report::default() });
            sent = fences;
            sent_at = Instant::now();
        }
        tokio::select! {
            Ok(()) = changes.changed() => {}
            () = tokio::time::sleep(interval), if is_server => {}
            () = shared.drain.closed() => return,
        }
    }
}
