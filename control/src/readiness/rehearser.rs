//! Decides when to judge and whom to ask next. It has no I/O, and takes the time as an argument.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use isthmus_config::readiness::Answer;
use isthmus_dashboard::summary::Part;
use isthmus_mesh::{failover::token_bucket::TokenBucket, name::ClusterName};

use super::{
    changes::{self, Changes},
    download::Download,
    judgement::Judgement,
    packed_needs::PackedNeeds,
    peer::{Announcement, Peer},
    protocol::{Request, Response},
    responder::Responder,
    revisions::{Reviser, Revisions},
    selection::{Predecessors, Selection},
};
use crate::reconciler::RehearsalInputs;

/// The requests a second to all other clusters together.
pub(super) const REQUEST_RATE: u32 = 5;

/// The last needs of other clusters. They outlast a restart, because a lost cluster cannot be asked again.
pub(super) type StoredNeeds = BTreeMap<ClusterName, Vec<PackedNeeds>>;

/// What the summaries of the other clusters say.
#[derive(Clone, Default)]
pub(super) struct Summaries {
    /// The clusters that report and rehearse.
    pub(super) announcements: BTreeMap<ClusterName, Announcement>,
    pub(super) predecessors: Arc<Predecessors>,
}

/// The rehearsal of one cluster.
pub(super) struct Rehearser {
    inputs: Option<RehearsalInputs>,
    /// `None` after a change of the inputs.
    revisions: Option<Arc<Revisions>>,
    reviser: Reviser,
    predecessors: Arc<Predecessors>,
    peers: BTreeMap<ClusterName, Peer>,
    requests: TokenBucket,
    has_news: bool,
    stored: StoredNeeds,
    is_unsaved: bool,
    responder: Option<Responder>,
}

impl Rehearser {
    pub(super) fn new(stored: StoredNeeds) -> Self {
        Self {
            inputs: None,
            revisions: None,
            reviser: Reviser::new(),
            predecessors: Arc::default(),
            peers: stored.iter().map(|(cluster, needs)| (cluster.clone(), Peer::with_needs(needs.clone()))).collect(),
            requests: TokenBucket::new(Duration::ZERO, REQUEST_RATE.into()),
            has_news: false,
            stored,
            is_unsaved: false,
            responder: None,
        }
    }

    /// Takes the current state of the local cluster and of the others.
    pub(super) fn update(&mut self, inputs: RehearsalInputs, summaries: Summaries) {
        if let Some(changes) = self.inputs.as_ref().map_or(Some(Changes::Any), |last| changes::between(last, &inputs)) {
            self.reviser.forget(&changes);
            self.revisions = None;
            self.has_news = true;
        }
        let members = &inputs.remote.memberships;
        self.peers.retain(|cluster, _| members.contains_key(cluster));
        for cluster in members.keys() {
            let announcement = summaries.announcements.get(cluster).copied();
            self.has_news |= self.peers.entry(cluster.clone()).or_default().announce(announcement);
        }
        self.has_news |= self.predecessors != summaries.predecessors;
        self.predecessors = summaries.predecessors;
        // The answers would be the same, but the old inputs would keep a second copy of the configuration alive.
        if let Some(responder) = self.responder.as_mut().filter(|_| self.revisions.is_some()) {
            responder.inputs = inputs.clone();
        }
        self.inputs = Some(inputs);
    }

    /// Returns true if [`Self::judge`] may come to another result.
    pub(super) fn has_news(&self) -> bool {
        self.has_news
    }

    /// Judges all needs and calls, and notes what has to be asked. Only this walks over all services.
    pub(super) fn judge(&mut self) {
        self.has_news = false;
        let Some(inputs) = &self.inputs else { return };
        let revisions = self.revisions.get_or_insert_with(|| Arc::new(self.reviser.revisions(inputs)));
        let selection = Selection { inputs, peers: &self.peers, predecessors: &self.predecessors };
        let mut judgement = Judgement::new(selection);
        self.responder = Some(Responder {
            inputs: inputs.clone(),
            revisions: Arc::clone(revisions),
            summary: Part::new(judgement.summary(selection, revisions.cluster)),
            findings: judgement.findings.into_iter().collect(),
        });
        let kept: Vec<_> = self.peers.keys().map(|cluster| selection.irreplaceable(cluster)).collect();
        for ((cluster, peer), kept) in self.peers.iter_mut().zip(kept) {
            peer.set_queries(judgement.queries.remove(cluster).unwrap_or_default(), kept);
        }
        self.share_answers();
        self.collect_needs();
    }

    /// Most answers are a plain yes, so equal answers share their memory.
    fn share_answers(&mut self) {
        let mut distinct = HashSet::<Arc<Answer>>::new();
        for answer in self.peers.values_mut().flat_map(Peer::answers_mut) {
            if let Some(equal) = distinct.get(answer) {
                *answer = Arc::clone(equal);
            } else {
                distinct.insert(Arc::clone(answer));
            }
        }
    }

    fn collect_needs(&mut self) {
        let all = self.peers.iter().map(|(cluster, peer)| (cluster.clone(), Vec::from_iter(peer.needs().cloned())));
        let stored: StoredNeeds = all.filter(|(_, needs)| !needs.is_empty()).collect();
        self.is_unsaved |= stored != self.stored;
        self.stored = stored;
    }

    /// Returns the result of the last pass.
    pub(super) fn responder(&self) -> Option<&Responder> {
        self.responder.as_ref()
    }

    /// Returns the needs if they have changed since the last call.
    pub(super) fn unsaved_needs(&mut self) -> Option<StoredNeeds> {
        std::mem::take(&mut self.is_unsaved).then(|| self.stored.clone())
    }

    /// Returns the request to send now. The clusters take turns and get one request at a time, so a slow cluster delays no other.
    pub(super) fn poll_request(&mut self, now: Duration) -> Option<(ClusterName, Request)> {
        if !self.requests.try_acquire(now) {
            return None;
        }
        let mut peers: Vec<_> = self.peers.iter_mut().collect();
        peers.sort_by_key(|(_, peer)| peer.due_at);
        let next = peers
            .into_iter()
            .find_map(|(cluster, peer)| peer.poll_request(now).map(|request| (cluster.clone(), request)));
        if next.is_none() {
            self.requests.refund();
        }
        next
    }

    /// Takes a response, or `None` if the request has failed. Returns the findings of the cluster once all have arrived.
    pub(super) fn handle_response(
        &mut self,
        from: &ClusterName,
        response: Option<Response>,
        now: Duration,
    ) -> Option<Download> {
        let peer = self.peers.get_mut(from)?;
        self.has_news |= peer.handle_response(response, now);
        peer.take_download()
    }

    /// Returns true if a cluster has failed to answer several times in a row.
    pub(super) fn is_failing(&self, cluster: &ClusterName) -> bool {
        self.peers.get(cluster).is_some_and(Peer::is_stale)
    }
}
