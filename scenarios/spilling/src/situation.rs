//! A service, its callers and its fault, all drawn from a seed.

use fastrand::Rng;
use serde::Serialize;

/// The clusters. Callers are in the first, and the others are standbys.
pub(crate) const CLUSTERS: usize = 3;
/// The seconds before the fault, and those that are measured after its start.
pub(crate) const CALM: f64 = 30.0;
pub(crate) const MEASURED: f64 = 40.0;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Situation {
    pub(crate) seed: u64,
    /// Requests a second.
    pub(crate) rate: f64,
    /// The part of home's capacity that this rate takes.
    pub(crate) utilisation: f64,
    /// The client proxies.
    pub(crate) callers: usize,
    /// True if the callers are ingresses, which name their visitors.
    pub(crate) has_visitors: bool,
    pub(crate) has_sessions: bool,
    /// True if the route retries twice after errors, and after a `perTryTimeout`.
    pub(crate) has_retries: bool,
    /// The parts of the requests that get 500 and 404 in every cluster.
    pub(crate) errors: f64,
    pub(crate) rejections: f64,
    pub(crate) routes: Vec<Route>,
    pub(crate) pods: [usize; CLUSTERS],
    pub(crate) standbys: [Standby; CLUSTERS - 1],
    pub(crate) nuisance: Nuisance,
    pub(crate) fault: Option<Fault>,
    /// True if the faulty pods start anew with the fault, as those of a release do.
    pub(crate) is_release: bool,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Route {
    pub(crate) kind: RouteKind,
    /// Its part of the requests.
    pub(crate) share: f64,
    /// The seconds for which a request holds a worker on average.
    pub(crate) work: f64,
    /// The seconds after which its caller gives up.
    pub(crate) deadline: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) enum RouteKind {
    /// `/orders/17`.
    Numbers,
    /// `/products/blue-shirt`.
    Words,
    /// One path, on which a fifth of the queries also wait for a second.
    GraphQl,
    /// One request in a hundred takes ten times as long as the median.
    LongTail,
    /// It waits for an event, and its caller mostly cancels it.
    Poll,
    /// Its head comes at once, and its tokens when a worker is free.
    Streamed,
    /// Its head comes at once, and then nothing until its caller cancels it.
    IdleStream,
    /// Its body takes up to three seconds to arrive.
    Upload,
}

/// How a cluster differs from home.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) enum Standby {
    Alike,
    /// It has a fifth of home's workers.
    Small,
    /// Its own callers take most of its capacity.
    Busy,
    /// It takes three times as long.
    Slow,
    /// Its policy denies home's callers.
    Denies,
    /// It answers 404 to all requests, or to those of the first route.
    RejectsAll,
    RejectsRoute,
    /// It fails half of the requests.
    Flaky,
}

/// What begins with the measurement, and is no reason to move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) enum Nuisance {
    None,
    /// One visitor sends six requests that fail, every five seconds.
    BadVisitor,
    /// A further route fails in every cluster, and gets a tenth as many requests as the others.
    BrokenRoute,
    /// The requests of half a second come at once, every five seconds.
    Bursts,
    /// The slow queries of GraphQL begin only now.
    SlowQueries,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(tag = "kind")]
pub(crate) enum Fault {
    /// Pods fail this part of their requests.
    Errors {
        reach: Reach,
        part: f64,
    },
    Hang {
        reach: Reach,
    },
    /// Pods still send the heads of streamed responses.
    HangAfterHead {
        reach: Reach,
    },
    Slow {
        reach: Reach,
        factor: f64,
    },
    /// The load rises to this multiple of home's capacity.
    Overload {
        factor: f64,
    },
    /// Home stops for these seconds, and then works off its queues.
    Stall {
        seconds: f64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) enum Reach {
    Pod,
    Zone,
    Cluster,
    /// A dependency of all clusters is the cause.
    Everywhere,
}

fn one_of<T: Copy, const N: usize>(dice: &mut Rng, choices: [T; N]) -> T {
    choices[dice.usize(..N)]
}

fn between(dice: &mut Rng, low: f64, high: f64) -> f64 {
    low + (high - low) * dice.f64()
}

impl Situation {
    pub(crate) fn new(seed: u64) -> Self {
        use Standby::{Alike, Busy, Denies, Flaky, RejectsAll, RejectsRoute, Slow, Small};
        let dice = &mut Rng::with_seed(isthmus_mesh::hash::mix(seed));
        let has_visitors = dice.f64() < 0.3;
        let nuisances = [Nuisance::BadVisitor, Nuisance::BrokenRoute, Nuisance::Bursts, Nuisance::SlowQueries];
        let nuisance = if dice.bool() { one_of(dice, nuisances) } else { Nuisance::None };
        Self {
            seed,
            rate: one_of(dice, [10.0, 20.0, 40.0, 80.0, 160.0]),
            utilisation: between(dice, 0.2, 0.7),
            callers: if has_visitors { 2 } else { one_of(dice, [2, 4, 4, 30, 300]) },
            has_visitors,
            has_sessions: dice.f64() < 0.15,
            has_retries: dice.f64() < 0.25,
            errors: one_of(dice, [0.0, 0.0, 0.01, 0.03]),
            rejections: one_of(dice, [0.0, 0.02, 0.2]),
            routes: routes(dice),
            pods: [one_of(dice, [2, 4, 4, 8]), dice.usize(1..=4), dice.usize(1..=4)],
            standbys: [(); 2].map(|()| {
                one_of(dice, [Alike, Alike, Alike, Small, Busy, Slow, Denies, RejectsAll, RejectsRoute, Flaky])
            }),
            nuisance,
            fault: (dice.f64() < 0.7).then(|| fault(dice)),
            is_release: dice.f64() < 0.2,
        }
    }

    /// Returns the seconds for which the average request holds a worker.
    pub(crate) fn mean_work(&self) -> f64 {
        self.routes.iter().map(|route| route.share * route.work).sum()
    }

    /// Returns the workers of each pod in a cluster.
    pub(crate) fn workers(&self, cluster: usize) -> usize {
        let home = self.rate * self.mean_work() / self.utilisation;
        let all = if self.standby(cluster) == Standby::Small { home / 5.0 } else { home };
        (all / self.pods[cluster] as f64).ceil() as usize
    }

    /// Returns the requests a second that a cluster can serve.
    pub(crate) fn capacity(&self, cluster: usize) -> f64 {
        (self.workers(cluster) * self.pods[cluster]) as f64 / self.mean_work()
    }

    pub(crate) fn standby(&self, cluster: usize) -> Standby {
        cluster.checked_sub(1).map_or(Standby::Alike, |index| self.standbys[index])
    }
}

fn routes(dice: &mut Rng) -> Vec<Route> {
    use RouteKind::{GraphQl, IdleStream, LongTail, Numbers, Poll, Streamed, Upload, Words};
    let mut routes = vec![];
    for index in 0..dice.usize(1..=4) {
        // Some request has to need a worker.
        let kind = match index {
            0 => one_of(dice, [Numbers, Words, GraphQl, LongTail, Streamed]),
            _ => one_of(dice, [Numbers, Words, GraphQl, LongTail, Streamed, Upload, Poll, Poll, IdleStream]),
        };
        let work = match kind {
            Poll | IdleStream => 0.0,
            Streamed => one_of(dice, [0.3, 1.0, 2.0]),
            _ => one_of(dice, [0.03, 0.1, 0.2]),
        };
        let deadline = match kind {
            Poll | IdleStream => between(dice, 2.0, 10.0),
            Streamed => 6.0 * work,
            GraphQl | LongTail => 4.0,
            _ => 2.0,
        };
        let share = if index == 0 { 1.0 } else { between(dice, 0.1, 1.0) };
        routes.push(Route { kind, share, work, deadline });
    }
    let sum: f64 = routes.iter().map(|route| route.share).sum();
    routes.iter_mut().for_each(|route| route.share /= sum);
    routes
}

fn fault(dice: &mut Rng) -> Fault {
    let reach = one_of(dice, [Reach::Pod, Reach::Zone, Reach::Cluster, Reach::Cluster]);
    match dice.u8(..10) {
        0 | 1 => Fault::Errors { reach, part: one_of(dice, [0.25, 0.5, 1.0, 1.0]) },
        2 => Fault::Hang { reach },
        3 => Fault::HangAfterHead { reach },
        4 => Fault::Slow { reach, factor: one_of(dice, [3.0, 10.0]) },
        5 | 6 => Fault::Overload { factor: between(dice, 1.1, 1.8) },
        7 => Fault::Stall { seconds: between(dice, 2.0, 6.0) },
        8 => Fault::Errors { reach: Reach::Everywhere, part: between(dice, 0.1, 0.4) },
        _ => Fault::Slow { reach: Reach::Everywhere, factor: between(dice, 1.2, 3.0) },
    }
}
