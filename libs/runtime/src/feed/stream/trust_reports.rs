//! Reports the roots and the issuer of this process at the start of a stream, and whenever they change.

use isthmus_wire::feed::{Report, TrustReport};
use tokio::sync::watch;

use crate::{identity::Identity, trust_report};

/// The reports of one stream.
pub(super) struct TrustReports {
    identity: Identity,
    trust_changes: watch::Receiver<u64>,
    leaf_changes: watch::Receiver<u64>,
    last: TrustReport,
}

impl TrustReports {
    pub(super) fn new(identity: &Identity) -> Self {
        let mut trust_changes = identity.trust_changes();
        let leaf_changes = identity.leaf_changes();
        trust_changes.mark_changed();
        Self { identity: identity.clone(), trust_changes, leaf_changes, last: TrustReport::default() }
    }

    /// Waits for the next report. Cancelling it loses none.
    pub(super) async fn next(&mut self) -> Report {
        loop {
            // The senders live as long as the identity.
            tokio::select! {
                _ = self.trust_changes.changed() => {}
                _ = self.leaf_changes.changed() => {}
            }
            let current = trust_report::of(&self.identity);
            if current != self.last {
                self.last.clone_from(&current);
                return Report { trust: Some(current), ..Report::default() };
            }
        }
    }
}
