//! The requests of a situation. Every way gets the same requests at the same times.

use fastrand::Rng;

use crate::situation::{CALM, CLUSTERS, Fault, MEASURED, Nuisance, Route, RouteKind, Situation, Standby};

const VISITORS: u64 = 500;
/// The seconds between the bursts of a nuisance.
const BURST_INTERVAL: usize = 5;

#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) at: f64,
    /// The cluster of its caller, and the index of that caller there.
    pub(crate) cluster: usize,
    pub(crate) caller: usize,
    /// It is the key of a session too.
    pub(crate) visitor: u64,
    pub(crate) route: Route,
    pub(crate) is_of_first_route: bool,
    pub(crate) path: String,
    /// Scales its work. The mean is 1.
    pub(crate) size: f64,
    /// From 0 to 1. It decides whether the request fails or is rejected, at any pod.
    pub(crate) lot: f64,
    /// The seconds of its upload, and those for which it waits without a worker.
    pub(crate) upload: f64,
    pub(crate) delay: f64,
    /// True if it belongs to a nuisance, and fails everywhere. It counts for no figure.
    pub(crate) is_bad: bool,
}

/// Returns all requests in the order of their arrival.
pub(crate) fn requests(situation: &Situation) -> Vec<Request> {
    let mut source = Source { situation, dice: Rng::with_seed(situation.seed), requests: vec![] };
    let rate = match situation.fault {
        Some(Fault::Overload { factor }) => factor * situation.capacity(0),
        _ => situation.rate,
    };
    source.spread(0, situation.rate, 0.0, CALM);
    source.spread(0, rate, CALM, MEASURED);
    for cluster in (1..CLUSTERS).filter(|cluster| situation.standby(*cluster) == Standby::Busy) {
        source.spread(cluster, 0.7 * situation.capacity(cluster), 0.0, CALM + MEASURED);
    }
    source.add_nuisance();
    source.requests.sort_by(|one, other| one.at.total_cmp(&other.at));
    source.requests
}

struct Source<'a> {
    situation: &'a Situation,
    dice: Rng,
    requests: Vec<Request>,
}

impl Source<'_> {
    fn spread(&mut self, cluster: usize, rate: f64, start: f64, seconds: f64) {
        for _ in 0..(rate * seconds) as usize {
            let at = start + seconds * self.dice.f64();
            let request = self.request(cluster, at);
            self.requests.push(request);
        }
    }

    fn add_nuisance(&mut self) {
        let Situation { nuisance, rate, .. } = *self.situation;
        let burst = match nuisance {
            Nuisance::BadVisitor => 6,
            Nuisance::Bursts | Nuisance::BrokenRoute => (rate / 2.0) as usize,
            Nuisance::None | Nuisance::SlowQueries => 0,
        };
        for second in (0..MEASURED as usize).step_by(BURST_INTERVAL) {
            for _ in 0..burst {
                let mut request = self.request(0, CALM + second as f64);
                request.is_bad = nuisance != Nuisance::Bursts;
                if nuisance == Nuisance::BadVisitor {
                    request.caller = 0;
                    request.visitor = VISITORS;
                } else if nuisance == Nuisance::BrokenRoute {
                    request.at += BURST_INTERVAL as f64 * self.dice.f64();
                    request.path = "/report".into();
                }
                self.requests.push(request);
            }
        }
    }

    fn request(&mut self, cluster: usize, at: f64) -> Request {
        let Self { situation, dice, .. } = self;
        let mut rest = dice.f64();
        let is_drawn = |route: &Route| {
            rest -= route.share;
            rest < 0.0
        };
        let index = situation.routes.iter().position(is_drawn).unwrap_or(0);
        let route = situation.routes[index];
        let name = ["shop", "users", "media", "news"][index];
        let path = match route.kind {
            RouteKind::Words => format!("/{name}/{}", word(dice)),
            RouteKind::Poll => format!("/{name}/{}/poll", word(dice)),
            RouteKind::GraphQl | RouteKind::Streamed | RouteKind::IdleStream => format!("/{name}"),
            _ => format!("/{name}/{}", dice.u32(..)),
        };
        let has_slow_queries = situation.nuisance != Nuisance::SlowQueries || at >= CALM;
        let delay = match route.kind {
            RouteKind::GraphQl if has_slow_queries && dice.f64() < 0.2 => 1.0,
            RouteKind::Poll => 3.0 * route.deadline * dice.f64(),
            _ => 0.0,
        };
        Request {
            at,
            cluster,
            caller: dice.usize(..situation.callers),
            visitor: dice.u64(..VISITORS),
            route,
            is_of_first_route: index == 0,
            path,
            size: if route.kind == RouteKind::LongTail { log_normal(dice) } else { 0.5 + dice.f64() },
            lot: dice.f64(),
            upload: if route.kind == RouteKind::Upload { 3.0 * dice.f64() } else { 0.0 },
            delay,
            is_bad: false,
        }
    }
}

/// Returns one of 10,000 words, of which a few are popular.
fn word(dice: &mut Rng) -> String {
    let rank = 10_000_f64.powf(dice.f64()) as u32;
    rank.to_string().bytes().map(|digit| char::from(digit - b'0' + b'a')).collect()
}

/// Returns a size with σ = 1, by the Box-Muller transform.
fn log_normal(dice: &mut Rng) -> f64 {
    let normal = (-2.0 * (1.0 - dice.f64()).ln()).sqrt() * (std::f64::consts::TAU * dice.f64()).cos();
    (normal - 0.5).exp()
}
