//! How a cluster joins a mesh (docs/architecture/decisions.md, 15): a member issues a token, the new cluster redeems it, and the
//! issuer adds it to the log.
//!
//! The log refuses a Raft id that is taken, so a join is applied only if no other join came after the issuer's checks. That
//! keeps the count of a shared token's uses exact.

mod check;
mod configured_token;
mod discovery;
mod fleet;
#[doc(hidden)]
pub mod internal;
mod issue;
mod issuer;
mod joiner;
mod secret;

use std::time::{Duration, SystemTime};

pub use isthmus_base::membership::MAX_CLUSTERS;

pub(crate) use self::joiner::wait_until_in_step;
pub(crate) use self::{discovery::reveal_token, issue::issue_token_for};
pub use self::{
    fleet::follow_config,
    issuer::{admit_joiner, check_clock, member_record},
    joiner::{Redeemed, membership_history, redeem_token},
};
#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::join::{check_request, issue_token, join_response};
use crate::error::Refusal;

/// The header of a join request with the time of the new cluster, in Unix seconds. Older releases do not send it.
pub const CLOCK_HEADER: &str = "isthmus-clock";

const NEW_TOKEN_REMEDY: &str = "make a new one with `isthmus token create` in a cluster of the mesh";
const POLL_INTERVAL: Duration = Duration::from_millis(10);

fn unix_now() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// The refusals to which a member reacts. Released members send a refusal only as text, so these words are protocol.
#[derive(Clone, Copy, Debug, thiserror::Error)]
enum KnownRefusal {
    /// The new member may be a copy of a cluster.
    #[error("is still running with the same key")]
    StillRunning,
    #[error("has a federation key that a rotation has retired")]
    RetiredKey,
    /// The leader's log has refused the entry of a join.
    #[error("raft id {0} is taken")]
    RaftIdTaken(u64),
}

impl KnownRefusal {
    fn matches(self, refusal: &Refusal) -> bool {
        refusal.error.contains(&self.to_string())
    }
}

/// Splits the text of another member's refusal into error and remedy.
fn parse_refusal(text: &str) -> Refusal {
    let (error, remedy) = text.rsplit_once("; ").unwrap_or((text, ""));
    Refusal::new(error, remedy)
}
