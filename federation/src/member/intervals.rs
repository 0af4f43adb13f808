//! The intervals that several background tasks of a member share.

use std::time::Duration;

/// The interval at which tasks check for members to dial, silent sessions and changes of the membership.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval at which watchers get the status.
pub(super) const STATUS_INTERVAL: Duration = Duration::from_secs(1);
