//! What a proxy has of the buckets that control keeps. A busy proxy takes tokens ahead, and one that was refused does not
//! ask again before there are new ones, so most requests do not wait for control.

use std::time::Duration;

use super::{Grant, recent::Recent};

/// A proxy that needs tokens again within this time asks for twice as many.
const BUSY_WITHIN: Duration = Duration::from_millis(200);

/// The tokens that a proxy holds, by the key of their bucket.
#[derive(Debug, Default)]
pub struct Leases(Recent<Lease>);

#[derive(Debug, Default)]
struct Lease {
    tokens: u32,
    /// Requests since the last call to control.
    demand: u32,
    answered_at: Duration,
    answer: Grant,
}

impl Leases {
    /// Decides on a request without control.
    ///
    /// # Errors
    /// Returns the number of tokens to ask control for. Its answer goes to [`Leases::receive`].
    pub fn take(&mut self, now: Duration, key: u64) -> Result<Grant, u32> {
        let lease = self.0.entry(key);
        let age = now.saturating_sub(lease.answered_at);
        lease.demand = lease.demand.saturating_add(1);
        if lease.tokens > 0 || lease.answer.tokens == 0 && age < lease.answer.reset {
            return Ok(lease.spend(age));
        }
        let demand = std::mem::take(&mut lease.demand);
        Err(if age < BUSY_WITHIN { demand.saturating_mul(2) } else { 1 })
    }

    /// Keeps the answer of control, and decides on the request that waited for it.
    pub fn receive(&mut self, now: Duration, key: u64, answer: Grant) -> Grant {
        let lease = self.0.entry(key);
        (lease.tokens, lease.answered_at, lease.answer) = (lease.tokens.saturating_add(answer.tokens), now, answer);
        lease.spend(Duration::ZERO)
    }
}

impl Lease {
    fn spend(&mut self, age: Duration) -> Grant {
        let tokens = self.tokens.min(1);
        self.tokens -= tokens;
        let remaining = self.answer.remaining.saturating_add(self.tokens);
        Grant { tokens, remaining, reset: self.answer.reset.saturating_sub(age) }
    }
}
