//! How a cluster joins a mesh (docs/architecture/decisions.md, 15): a member issues a token, the new cluster redeems it, and the
//! issuer adds it to the log.

mod issuer;
mod joiner;

use std::time::SystemTime;

pub use self::{
    issuer::{admit_joiner, check_clock, check_request, issue_token, join_response, member_record},
    joiner::{Redeemed, membership_history, redeem_token},
};

/// The header of a join request with the time of the new cluster, in Unix seconds. Older releases do not send it.
pub const CLOCK_HEADER: &str = "isthmus-clock";

const NEW_TOKEN_REMEDY: &str = "make a new one with `isthmus token create` in a cluster of the mesh";

fn unix_now() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}
