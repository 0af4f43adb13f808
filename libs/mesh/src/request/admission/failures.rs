//! Tells whether an application fails some requests, and pauses the offers of those that are like them.
//!
//! A fault may belong to one caller on one route, to a route, to a caller, or to the whole pod. Each of these scopes has a
//! record. A failure counts for a wider scope only if no narrower scope explains it. So the bad requests of one visitor or one
//! route move no others, and yet a broken pod need not be found out by each caller on each route.

use std::{collections::BTreeMap, time::Duration};

use super::{
    CallerId,
    history::{History, MEMORY},
    record::{Finished, Origin, Record},
};
use crate::{ending::Ending, request::route_table::RouteKey};

/// The records of single callers. Further callers are judged by the records of their routes and of the pod alone.
const MAX_CALLER_RECORDS: usize = 2048;
/// The records of routes.
const MAX_ROUTE_RECORDS: usize = 256;

/// The requests that a record is about. `None` stands for all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Scope {
    caller: Option<CallerId>,
    route: Option<RouteKey>,
}

impl Scope {
    /// Returns the scopes of a request, the narrowest first.
    fn all_of(origin: Origin) -> [Self; 4] {
        let caller = Some(origin.caller);
        let route = Some(origin.route);
        [
            Self { caller, route },
            Self { caller: None, route },
            Self { caller, route: None },
            Self { caller: None, route: None },
        ]
    }

    /// Of two scopes of one request, returns true if this one is a part of the other.
    fn is_narrower_than(self, other: Self) -> bool {
        self != other && self.caller >= other.caller && self.route >= other.route
    }

    /// Returns true if two failures differ in all that this scope leaves open.
    fn tells_apart(self, one: Origin, other: Origin) -> bool {
        (self.caller.is_some() || one.caller != other.caller) && (self.route.is_some() || one.route != other.route)
    }
}

/// The recent results of all requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Failures {
    /// It is empty while nothing fails, so that a healthy pod pays for no lookup.
    records: BTreeMap<Scope, Record>,
    caller_records: usize,
    /// All requests. The wider records leave failures out, so they understate the rate.
    overall: History,
    next_sweep_at: Duration,
}

/// How some requests fare.
#[derive(Clone, Copy, Debug)]
pub(super) struct Standing {
    /// True if their offers are declined.
    pub(super) is_paused: bool,
    /// The percentage that has failed recently; 0 if they are too few to tell.
    pub(super) percent: u8,
    pub(super) last_failure: Ending,
}

impl Failures {
    pub(super) fn standing(&self, origin: Origin, now: Duration) -> Standing {
        let mut standing = Standing { is_paused: false, percent: 0, last_failure: Ending::Error };
        for (_, record) in self.in_force(origin, now) {
            standing.percent = standing.percent.max(record.history.percent());
            if record.is_paused(now) {
                standing.is_paused = true;
                standing.last_failure = record.last_failure();
            }
        }
        standing
    }

    /// Returns the percentage of such requests that would probably fail. It errs on the high side.
    pub(super) fn expected_percent(&self, origin: Origin, now: Duration) -> u8 {
        let [own, ..] = Scope::all_of(origin);
        let own = self.get(own, now).map(|own| &own.history);
        // Requests with a long history of their own are not kept out by the bad requests of others.
        let overall = Some(&self.overall).filter(|all| all.is_remembered(now) && !own.is_some_and(History::is_full));
        own.into_iter().chain(overall).map(History::highest_percent).max().unwrap_or(0)
    }

    /// Notes that a request is delivered. Returns true if its caller's requests on its route are failing now.
    pub(super) fn begin(&mut self, origin: Origin, is_offer: bool, now: Duration, random: f64) -> bool {
        let [own, ..] = Scope::all_of(origin);
        let probed: Vec<_> = self.in_force(origin, now).filter(|_| is_offer).map(|(scope, _)| scope).collect();
        for scope in probed {
            self.records.entry(scope).and_modify(|record| record.begin_probe(now, random));
        }
        self.get(own, now).is_some_and(Record::awaits_success)
    }

    pub(super) fn record(&mut self, result: &Finished) {
        let Finished { origin, ending, now, .. } = *result;
        let is_failure = ending != Ending::Success;
        self.overall.add(is_failure, now);
        self.sweep(now);
        if self.records.is_empty() && !is_failure {
            return;
        }
        let scopes = Scope::all_of(origin);
        let failing = scopes.map(|scope| self.get(scope, now).is_some_and(Record::is_failing).then_some(scope));
        for scope in scopes {
            let is_explained = failing.iter().flatten().any(|failing| failing.is_narrower_than(scope));
            let Some(record) = self.get_or_insert(scope) else { continue };
            // While nothing succeeds, known failures still count, so that the record is not forgotten during an outage.
            let is_known = is_explained && record.history.streak() == 0;
            let is_repeated = record.last_failed.is_some_and(|last| !scope.tells_apart(last, origin));
            if is_failure && (is_known || is_repeated) {
                record.skip_failure();
            } else {
                record.add(result, scope.caller.is_some() && scope.route.is_some());
            }
        }
    }

    /// Returns the records with failures that apply to a request. Requests that succeed are not subject to wider records.
    fn in_force(&self, origin: Origin, now: Duration) -> impl Iterator<Item = (Scope, &Record)> {
        let records = Scope::all_of(origin).map(|scope| self.get(scope, now).map(|record| (scope, record)));
        let is_exempt = move |wide: Scope, of_wide: &Record| {
            let mut narrower = records.into_iter().flatten().filter(|(scope, _)| scope.is_narrower_than(wide));
            narrower.any(|(_, record)| record.has_succeeded_since(of_wide.trouble_since()))
        };
        records
            .into_iter()
            .flatten()
            .filter(move |(scope, record)| record.history.has_failures() && !is_exempt(*scope, record))
    }

    fn get(&self, scope: Scope, now: Duration) -> Option<&Record> {
        self.records.get(&scope).filter(|record| record.history.is_remembered(now))
    }

    fn get_or_insert(&mut self, scope: Scope) -> Option<&mut Record> {
        if !self.records.contains_key(&scope) {
            let has_room = match scope {
                Scope { caller: Some(_), .. } => self.caller_records < MAX_CALLER_RECORDS,
                Scope { route: Some(_), .. } => self.records.len() - self.caller_records < MAX_ROUTE_RECORDS,
                _ => true,
            };
            if !has_room || !self.overall.has_failures() {
                return None;
            }
            self.caller_records += usize::from(scope.caller.is_some());
        }
        Some(self.records.entry(scope).or_default())
    }

    fn sweep(&mut self, now: Duration) {
        if now < self.next_sweep_at {
            return;
        }
        self.next_sweep_at = now + MEMORY;
        let has_failures = self.overall.has_failures();
        self.records.retain(|_, record| {
            // A record whose requests all failed outlasts a quiet time, in which the pod may only have been ejected.
            let history = &record.history;
            history.is_remembered(now) && (has_failures || history.has_failures()) || history.may_still_be_broken(now)
        });
        self.caller_records = self.records.keys().filter(|scope| scope.caller.is_some()).count();
    }
}
