//! The retry budget of a service: it bounds retries to a fifth of the successes, so that they cannot multiply an outage.

use std::time::Duration;

/// Retries that each success earns.
const BUDGET_RATIO: f64 = 0.2;
/// Retries that a client has at the start, and that do not expire.
const RESERVE: f64 = 10.0;
/// The reserve also refills by time, because a service with few requests earns little. A faster refill would be no limit at
/// ordinary rates, since each sidecar has its own budget.
const REFILL_PER_SECOND: f64 = 0.1;
/// Seconds after which the retries beyond the reserve expire.
const BUDGET_WINDOW: f64 = 10.0;

/// The retries that a client may still make. A service that fails every request gets none once the reserve is spent, as
/// under gRPC's retry throttling.
#[derive(Clone, Copy, Debug)]
pub struct RetryBudget {
    balance: f64,
    updated_at: Duration,
}

impl RetryBudget {
    /// Starts with the reserve.
    #[must_use]
    pub fn new(now: Duration) -> Self {
        Self { balance: RESERVE, updated_at: now }
    }

    fn refill(&mut self, now: Duration) {
        let passed = now.saturating_sub(self.updated_at).as_secs_f64();
        self.updated_at = self.updated_at.max(now);
        if self.balance < RESERVE {
            self.balance = (self.balance + passed * REFILL_PER_SECOND).min(RESERVE);
        } else {
            let decay = (1.0 - passed / BUDGET_WINDOW).max(0.0);
            self.balance = RESERVE + (self.balance - RESERVE) * decay;
        }
    }

    /// Adds a fifth of a retry for a request that succeeded.
    pub fn deposit(&mut self, now: Duration) {
        self.refill(now);
        self.balance += BUDGET_RATIO;
    }

    /// Takes one retry from the budget. Returns false if there is none left.
    pub fn withdraw(&mut self, now: Duration) -> bool {
        self.withdraw_above(0.0, now)
    }

    /// Takes one retry that recent successes have earned, and leaves the reserve alone. Along a chain, the reserves of all
    /// its sidecars would multiply.
    pub fn withdraw_earned(&mut self, now: Duration) -> bool {
        self.withdraw_above(RESERVE, now)
    }

    fn withdraw_above(&mut self, floor: f64, now: Duration) -> bool {
        self.refill(now);
        let allowed = self.balance >= floor + 1.0;
        if allowed {
            self.balance -= 1.0;
        }
        allowed
    }
}

/// The requests that began within the `budgetInterval` of a DestinationRule, estimated from two fixed intervals.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecentRequests {
    /// The number of the current interval.
    number: u64,
    current: f64,
    previous: f64,
}

impl RecentRequests {
    /// Counts a request.
    pub fn add(&mut self, now: Duration, interval: Duration) {
        self.count(now, interval);
        self.current += 1.0;
    }

    /// Returns the number of requests in the `interval` before now.
    pub fn count(&mut self, now: Duration, interval: Duration) -> f64 {
        let position = now.div_duration_f64(interval);
        let number = position as u64;
        if number > self.number {
            *self = Self { number, current: 0.0, previous: if number - self.number == 1 { self.current } else { 0.0 } };
        }
        self.current + self.previous * (1.0 - position.fract())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_count_for_about_one_interval() {
        let (mut recent, interval) = (RecentRequests::default(), Duration::from_secs(10));
        (0..10).for_each(|second| recent.add(Duration::from_secs(second), interval));
        assert_eq!([9, 15, 20].map(|second| recent.count(Duration::from_secs(second), interval) as u32), [10, 5, 0]);
    }

    #[test]
    fn the_budget_allows_its_reserve_and_a_fifth_of_the_successes() {
        let mut budget = RetryBudget::new(Duration::ZERO);
        assert_eq!((0..100).filter(|_| budget.withdraw(Duration::ZERO)).count(), 10);
        let mut retried = 0;
        for n in 0..1000u64 {
            let now = Duration::from_secs(1) + Duration::from_millis(n);
            budget.deposit(now);
            retried += u32::from(budget.withdraw(now));
        }
        assert!((195..=205).contains(&retried), "{retried}");
    }

    #[test]
    fn only_successes_pay_for_an_earned_retry() {
        let mut budget = RetryBudget::new(Duration::ZERO);
        assert!(!budget.withdraw_earned(Duration::ZERO));
        (0..12).for_each(|_| budget.deposit(Duration::ZERO));
        assert_eq!((0..9).filter(|_| budget.withdraw_earned(Duration::ZERO)).count(), 2);
    }

    #[test]
    fn a_service_that_fails_everything_gets_one_retry_in_ten_seconds() {
        let mut budget = RetryBudget::new(Duration::ZERO);
        let retried = (0..=1050).filter(|tenth| budget.withdraw(Duration::from_millis(100) * *tenth)).count();
        assert_eq!(retried, 10 + 10);
    }
}
