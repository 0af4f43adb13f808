//! Outlier detection: an endpoint that fails several times in a row is ejected for a while (Envoy's outlier detection
//! with consecutive errors). Time is an argument: the reading of any monotonic clock.

use std::time::Duration;

use crate::{
    ending::equivalent_status,
    model::{OutlierDetection, OutlierRules},
};

/// Envoy's limit of an ejection, unless the first one is longer.
const MAX_EJECTION: Duration = Duration::from_secs(300);
/// Envoy's least number of requests in an interval from which a failure percentage is judged.
const MIN_REQUESTS: u64 = 50;

/// The outlier state of one endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Detector {
    consecutive: Consecutive,
    interval: Interval,
    ejections: u32,
    ejected_until: Option<Duration>,
}

/// The failures in a row, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Consecutive {
    errors: u32,
    gateway_errors: u32,
    local_failures: u32,
}

/// The results of the current interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Interval {
    end: Duration,
    requests: u64,
    failures: u64,
}

/// The result of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestResult {
    /// A response that is no error.
    Success,
    /// An error other than the following.
    Failure,
    /// 502, 503 or 504.
    GatewayError,
    /// No connection, a reset or a timeout.
    NoResponse,
}

impl RequestResult {
    /// Classifies a response. A gRPC status counts as its HTTP status.
    #[must_use]
    pub fn of_response(status: u16, grpc_status: impl FnOnce() -> Option<u8>, policy: &OutlierDetection) -> Self {
        let status = equivalent_status(status, grpc_status());
        let listed = policy.rules.as_ref().map(|rules| &rules.error_statuses).filter(|listed| !listed.is_empty());
        match (listed.map_or((500..600).contains(&status), |listed| listed.contains(&status)), status) {
            (false, _) => Self::Success,
            (true, 502..=504) => Self::GatewayError,
            (true, _) => Self::Failure,
        }
    }
}

impl Consecutive {
    /// Counts a result, and returns true if a limit is reached.
    fn count(&mut self, result: RequestResult, policy: &OutlierDetection) -> bool {
        let reaches = |count: &mut u32, counts: bool, limit: u32| {
            *count = if counts { count.saturating_add(1) } else { 0 };
            limit > 0 && *count >= limit
        };
        let rules = policy.rules.as_deref();
        if let (RequestResult::NoResponse, Some(limit)) =
            (result, rules.and_then(|rules| rules.consecutive_local_failures))
        {
            return reaches(&mut self.local_failures, true, limit);
        }
        self.local_failures = 0;
        let is_gateway_error = matches!(result, RequestResult::GatewayError | RequestResult::NoResponse);
        let gateway_limit = rules.map_or(0, |rules| rules.consecutive_gateway_errors);
        let by_gateway_errors = reaches(&mut self.gateway_errors, is_gateway_error, gateway_limit);
        reaches(&mut self.errors, result != RequestResult::Success, policy.consecutive_errors) || by_gateway_errors
    }
}

impl Interval {
    /// Counts a result, and returns true if it is the first after an interval with too many failures.
    fn count(&mut self, result: RequestResult, now: Duration, rules: &OutlierRules) -> bool {
        let Some(percent) = rules.failure_percent else { return false };
        let next = Self { end: end_of_interval(now, rules.interval), ..Self::default() };
        let ended = (now >= self.end).then(|| std::mem::replace(self, next));
        self.requests += 1;
        self.failures += u64::from(result != RequestResult::Success);
        ended.is_some_and(|ended| {
            ended.requests >= MIN_REQUESTS && ended.failures * 100 >= ended.requests * u64::from(percent)
        })
    }
}

fn end_of_interval(time: Duration, interval: Duration) -> Duration {
    let passed = time.as_nanos().checked_rem(interval.as_nanos()).and_then(|nanos| u64::try_from(nanos).ok());
    time.saturating_add(interval.saturating_sub(Duration::from_nanos(passed.unwrap_or_default())))
}

impl Detector {
    /// Returns true while the endpoint is ejected.
    #[must_use]
    pub fn is_ejected(&self, now: Duration) -> bool {
        self.ejected_until.is_some_and(|until| now < until)
    }

    /// Ejects the endpoint for `duration`, regardless of its results.
    pub fn eject(&mut self, now: Duration, duration: Duration) {
        (self.consecutive, self.interval) = Default::default();
        self.ejected_until = Some(now.saturating_add(duration));
    }

    /// Records the result of a request and returns true if it ejects the endpoint. `may_eject` is what [`may_eject`]
    /// returned for the service's endpoints.
    pub fn observe(
        &mut self,
        result: RequestResult,
        now: Duration,
        policy: &OutlierDetection,
        may_eject: bool,
    ) -> bool {
        let rules = policy.rules.as_deref();
        if self.is_ejected(now) {
            return false;
        }
        let by_percentage = rules.is_some_and(|rules| self.interval.count(result, now, rules));
        let is_due = self.consecutive.count(result, policy) || by_percentage;
        let ejections = self.remembered_ejections(result, now, policy);
        if ejections == 0 {
            (self.ejections, self.ejected_until) = (0, None);
        }
        if !is_due || !may_eject {
            return false;
        }
        self.ejections = ejections.saturating_add(1);
        let duration = policy.base_ejection.saturating_mul(self.ejections).min(MAX_EJECTION.max(policy.base_ejection));
        self.eject(now, duration);
        if let Some(rules) = rules {
            self.ejected_until = self.ejected_until.map(|until| end_of_interval(until, rules.interval));
        }
        true
    }

    /// Returns the ejections that make the next one longer. Under a DestinationRule, each interval in service takes one
    /// away. By default, a success after the time of a first ejection takes all.
    fn remembered_ejections(&self, result: RequestResult, now: Duration, policy: &OutlierDetection) -> u32 {
        let in_service = now.saturating_sub(self.ejected_until.unwrap_or_default());
        match &policy.rules {
            Some(rules) => self.ejections.saturating_sub(in_service.div_duration_f64(rules.interval) as u32),
            None if result == RequestResult::Success && in_service >= policy.base_ejection => 0,
            None => self.ejections,
        }
    }
}

/// Returns true if one more of `total` endpoints may be ejected when `ejected` already are. One may always be ejected
/// if there are others. The last one is ejected only if a DestinationRule allows 100 %.
#[must_use]
pub fn may_eject(total: usize, ejected: usize, policy: &OutlierDetection) -> bool {
    let limit = (total as u64 * u64::from(policy.max_ejection_percent.min(100)) / 100).max(1);
    policy.rules.is_some() && policy.max_ejection_percent >= 100 || (ejected as u64) < limit && ejected + 1 < total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_consecutive_failures_eject_for_longer_each_time_until_a_success() {
        let (policy, mut record) = (OutlierDetection::default(), Detector::default());
        let second = Duration::from_secs(1);
        for _ in 0..4 {
            assert!(!record.observe(RequestResult::Failure, second, &policy, true));
        }
        record.observe(RequestResult::Success, second, &policy, true);
        let fail_five =
            |record: &mut Detector, now| (0..5).any(|_| record.observe(RequestResult::Failure, now, &policy, true));
        assert!(fail_five(&mut record, second));
        assert!(record.is_ejected(30 * second) && !record.is_ejected(31 * second));
        assert!(fail_five(&mut record, 31 * second));
        assert!(record.is_ejected(90 * second) && !record.is_ejected(91 * second));
    }

    fn with_rules(rules: OutlierRules) -> OutlierDetection {
        let rules = Some(Box::new(OutlierRules { interval: Duration::from_secs(10), ..rules }));
        OutlierDetection { rules, ..OutlierDetection::default() }
    }

    /// Returns the position of the status that ejects, at ten requests a second. 0 stands for no response.
    fn ejects_at(rules: OutlierRules, statuses: &[u16]) -> Option<usize> {
        let (policy, mut record) = (with_rules(rules), Detector::default());
        (0..).zip(statuses).position(|(number, status)| {
            let result = if *status == 0 {
                RequestResult::NoResponse
            } else {
                RequestResult::of_response(*status, || None, &policy)
            };
            record.observe(result, Duration::from_millis(100 * number), &policy, true)
        })
    }

    #[test]
    fn each_limit_counts_its_own_kind_of_failure() {
        let none = OutlierRules::default;
        assert_eq!(ejects_at(OutlierRules { consecutive_gateway_errors: 2, ..none() }, &[503, 500, 0, 502]), Some(3));
        let apart = OutlierRules { consecutive_local_failures: Some(2), ..none() };
        assert_eq!(ejects_at(apart, &[500, 0, 500, 0, 500, 0, 0]), Some(6));
        let listed = OutlierRules { error_statuses: vec![429], ..none() };
        assert_eq!(ejects_at(listed, &[[500; 5], [429; 5]].concat()), Some(9));
        let half =
            |percent| ejects_at(OutlierRules { failure_percent: Some(percent), ..none() }, &[500, 200].repeat(60));
        assert_eq!((half(50), half(51)), (Some(100), None));
    }

    #[test]
    fn an_ejection_ends_with_an_interval_and_intervals_in_service_shorten_the_next() {
        let policy = OutlierDetection { consecutive_errors: 1, ..with_rules(OutlierRules::default()) };
        let mut record = Detector::default();
        let ends = [1, 41, 121, 501].map(|now| {
            assert!(record.observe(RequestResult::Failure, Duration::from_secs(now), &policy, true));
            record.ejected_until.unwrap().as_secs()
        });
        assert_eq!(ends, [40, 110, 190, 540]);
    }

    #[test]
    fn by_default_the_last_endpoint_is_never_ejected() {
        let policy = OutlierDetection::default();
        assert!(may_eject(2, 0, &policy) && !may_eject(2, 1, &policy) && !may_eject(1, 0, &policy));
        assert!(may_eject(4, 1, &policy) && !may_eject(4, 2, &policy));
    }
}
