//! Collects the deviations of all calls. A cluster of a release up to 0.5 publishes none, so its flows are reviewed here.

use std::collections::BTreeMap;

use isthmus_mesh::name::ClusterName;

use crate::{
    state::{State, rates::STEP_MS},
    summary::{CallReview, Deviation, Deviations, Part, Traffic},
};

/// The calls of all older clusters together that get a past.
const MAX_OLDER_CALLS: usize = 20_000;

/// A deviation, with the cluster of its caller.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call<'a> {
    pub(super) from: &'a ClusterName,
    pub(super) deviation: &'a Deviation,
    /// True if it still harms requests.
    pub(super) is_active: bool,
}

impl<'a> Call<'a> {
    pub(super) fn new(state: &State, from: &'a ClusterName, deviation: &'a Deviation) -> Self {
        // A standby is called only during faults, so its calls look rare, and their next failure seems to be due. But their
        // silence means that the requests are served elsewhere again.
        let goes_to_standby = || {
            let place = state.route(from, &deviation.service).and_then(|route| route.place_named(&deviation.cluster));
            place.is_some_and(|place| place.traffic <= 0.0)
        };
        let is_active = deviation.is_active() && (deviation.is_recent() || !goes_to_standby());
        Self { from, deviation, is_active }
    }
}

/// The reviews on behalf of older clusters.
#[derive(Debug, Default)]
pub(super) struct OlderClusters(BTreeMap<ClusterName, Reviewed>);

#[derive(Debug, Default)]
struct Reviewed {
    review: CallReview,
    /// The last window, and when it arrived.
    traffic: Part<Traffic>,
    at_ms: u64,
    deviations: Deviations,
}

impl OlderClusters {
    /// Reviews the windows that have arrived. Returns true if there were any.
    pub(super) fn update(&mut self, state: &State) -> bool {
        let older = state.received.iter().filter(|(_, received)| received.summary.traffic.deviations.is_none());
        let older: BTreeMap<_, _> = older.collect();
        self.0.retain(|name, _| older.contains_key(name));
        let mut has_news = false;
        for (name, received) in &older {
            let reviewed = self.0.entry((*name).clone()).or_default();
            let traffic = &received.summary.traffic;
            // A summary is also sent after other changes, and then repeats its window. But steady requests may fill two
            // windows alike.
            if reviewed.traffic.is_same(traffic) && received.at_ms.abs_diff(reviewed.at_ms) < STEP_MS {
                continue;
            }
            reviewed.traffic = traffic.clone();
            reviewed.at_ms = received.at_ms;
            reviewed.deviations = reviewed.review.review(traffic, MAX_OLDER_CALLS / older.len(), received.at_ms);
            has_news = true;
        }
        has_news
    }

    /// Returns the deviations of all clusters that report, whatever their release.
    pub(super) fn with_published<'a>(&'a self, state: &'a State) -> impl Iterator<Item = Call<'a>> {
        state.reporting().flat_map(move |(from, summary)| {
            let reviewed = self.0.get(from).map(|reviewed| &reviewed.deviations);
            let deviations = summary.traffic.deviations.as_ref().or(reviewed);
            deviations.into_iter().flat_map(|all| &all.list).map(move |deviation| Call::new(state, from, deviation))
        })
    }
}
