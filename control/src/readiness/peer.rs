//! What one other cluster has answered, and what it has to be asked next.
//!
//! When its summary announces a new revision, it is asked for the revisions of its services. Only the queries about a
//! service whose revision differs are repeated. An answer stays in use until the next one arrives.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use isthmus_config::readiness::Answer;
use isthmus_mesh::name::ServiceName;

use super::{
    download::{Download, Listing},
    packed_needs::PackedNeeds,
    protocol::{Content, Query, REQUEST_PAGE_BYTES, Reply, Request, Response, encoded_size, page},
};

/// The time between two comparisons of the revisions of a cluster that keeps changing.
const COMPARISON_PAUSE: Duration = Duration::from_secs(2);
/// The pause after a failed request doubles from a second up to this time.
const MAX_BACKOFF: Duration = Duration::from_secs(16);
/// After this many failures in a row, earlier answers no longer count as checked. A change of replicas causes one.
const FAILURES_UNTIL_STALE: u32 = 2;
/// The size of all answers of one cluster.
const MAX_ANSWER_BYTES: usize = 8 << 20;

/// What the current summary of a cluster says of its rehearsal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Announcement {
    pub(super) revision: u64,
    /// The findings that have to be fetched.
    pub(super) missing: Option<Listing>,
}

/// The answer to one query.
#[derive(Default)]
struct Slot {
    content: Option<Content>,
    bytes: usize,
    is_current: bool,
    /// True if the answer is only kept, and the query is not sent.
    is_dormant: bool,
}

/// Another cluster.
#[derive(Default)]
pub(super) struct Peer {
    /// `None`: it does not report, or its release does not rehearse. It is not asked then.
    announced: Option<u64>,
    /// The revision of the cluster for which the last comparison began.
    compared: Option<u64>,
    next_comparison: Duration,
    /// The services whose revisions that comparison still lacks.
    uncompared: BTreeSet<ServiceName>,
    revisions: BTreeMap<ServiceName, u64>,
    slots: BTreeMap<Query, Slot>,
    /// False if all slots are current. It saves the walk over them at rest.
    may_have_queries: bool,
    download: Option<Download>,
    in_flight: Option<Request>,
    failures: u32,
    /// When it may be asked next. The cluster with the earliest time goes first.
    pub(super) due_at: Duration,
}

impl Peer {
    /// Starts with the needs that the previous run has stored.
    pub(super) fn with_needs(needs: Vec<PackedNeeds>) -> Self {
        let slot = |needs: PackedNeeds| {
            let query = Query::Needs(needs.service.clone());
            (query, Slot { bytes: encoded_size(&needs), content: Some(Content::Needs(needs)), ..Slot::default() })
        };
        Self { slots: needs.into_iter().map(slot).collect(), ..Self::default() }
    }

    pub(super) fn is_reporting(&self) -> bool {
        self.announced.is_some()
    }

    /// Returns true if its answers may have changed, and it does not give the new ones.
    pub(super) fn is_stale(&self) -> bool {
        self.failures >= FAILURES_UNTIL_STALE
    }

    pub(super) fn content(&self, query: &Query) -> Option<&Content> {
        self.slots.get(query)?.content.as_ref()
    }

    pub(super) fn needs(&self) -> impl Iterator<Item = &PackedNeeds> {
        self.slots.values().filter_map(|slot| match &slot.content {
            Some(Content::Needs(needs)) => Some(needs),
            _ => None,
        })
    }

    pub(super) fn answers_mut(&mut self) -> impl Iterator<Item = &mut Arc<Answer>> {
        self.slots.values_mut().filter_map(|slot| match &mut slot.content {
            Some(Content::Admission(answer)) => Some(answer),
            _ => None,
        })
    }

    /// Returns true if the cluster has begun or ceased to report.
    pub(super) fn announce(&mut self, announcement: Option<Announcement>) -> bool {
        let has_changed = self.is_reporting() != announcement.is_some();
        if has_changed {
            self.failures = 0;
            self.due_at = Duration::ZERO;
        }
        self.announced = announcement.map(|announcement| announcement.revision);
        let missing = announcement.and_then(|announcement| announcement.missing);
        if missing != self.download.as_ref().map(|download| download.listing) {
            self.download = missing.map(Download::new);
        }
        has_changed
    }

    /// Sets the queries whose answers are needed, and forgets all other answers except those to `kept`.
    pub(super) fn set_queries(&mut self, queries: BTreeSet<Query>, kept: Vec<Query>) {
        let services: BTreeSet<_> = queries.iter().map(Query::service).collect();
        self.revisions.retain(|service, _| services.contains(service));
        self.uncompared.retain(|service| services.contains(service));
        let mut old = std::mem::take(&mut self.slots);
        let with_slot = |query| {
            let slot = old.remove(&query).unwrap_or_default();
            (query, Slot { is_dormant: false, ..slot })
        };
        self.slots = queries.into_iter().map(with_slot).collect();
        for (query, slot) in kept.iter().filter_map(|query| old.remove_entry(query)) {
            self.slots.insert(query, Slot { is_dormant: true, is_current: false, ..slot });
        }
        self.may_have_queries = true;
    }

    pub(super) fn take_download(&mut self) -> Option<Download> {
        self.download.take_if(|download| download.is_complete())
    }

    /// Returns the request to send now. There is no further request until [`Self::handle_response`].
    pub(super) fn poll_request(&mut self, now: Duration) -> Option<Request> {
        if !self.is_reporting() || self.in_flight.is_some() || now < self.due_at {
            return None;
        }
        // A comparison begins only when all else is done, so that a cluster that keeps changing starves nothing.
        let mut request = self.next_queries().or_else(|| self.download.as_ref()?.next_request());
        if request.is_none() && self.compared != self.announced && now >= self.next_comparison {
            self.begin_comparison(now);
            request = self.next_queries();
        }
        self.in_flight.clone_from(&request);
        request
    }

    fn next_queries(&mut self) -> Option<Request> {
        if !self.may_have_queries && self.uncompared.is_empty() {
            return None;
        }
        let open = self.slots.iter().filter(|(_, slot)| !slot.is_current && !slot.is_dormant);
        let open = open.map(|(query, _)| query.clone());
        let queries = page(open.chain(self.uncompared.iter().cloned().map(Query::Revision)), REQUEST_PAGE_BYTES);
        self.may_have_queries = !queries.is_empty();
        self.may_have_queries.then_some(Request::Queries(queries))
    }

    /// Takes the response to the last request, or `None` if that has failed. Returns true if the findings may change.
    pub(super) fn handle_response(&mut self, response: Option<Response>, now: Duration) -> bool {
        let was_stale = self.is_stale();
        let mut has_news = false;
        self.due_at = now;
        match (self.in_flight.take(), response) {
            (Some(Request::Queries(queries)), Some(Response::Replies { revision, replies })) if !replies.is_empty() => {
                self.failures = 0;
                // The cluster may change and change back between two summaries.
                self.compared = self.compared.filter(|compared| *compared == revision);
                self.note_revisions(&queries, &replies);
                has_news = self.store(&queries, replies);
            }
            (Some(Request::Findings { offset }), response) => self.continue_download(offset, response),
            _ => {
                self.due_at += Duration::from_secs(2u64.saturating_pow(self.failures)).min(MAX_BACKOFF);
                self.failures = self.failures.saturating_add(1);
                // Even if these queries are no longer needed, something must be asked that can end the failures.
                self.compared = None;
            }
        }
        has_news || was_stale != self.is_stale()
    }

    fn continue_download(&mut self, offset: usize, response: Option<Response>) {
        if let Some(Response::Findings { digest, findings }) = response
            && self.download.as_mut().is_some_and(|download| download.add(digest, offset, findings))
        {
            return;
        }
        // Usually the list has changed. The next announcement begins another download, and revisions are compared first.
        self.download = None;
        self.due_at += COMPARISON_PAUSE;
        if self.compared != self.announced {
            self.begin_comparison(self.due_at);
        }
    }

    fn begin_comparison(&mut self, now: Duration) {
        self.compared = self.announced;
        self.next_comparison = now + COMPARISON_PAUSE;
        self.uncompared = self.revisions.keys().cloned().collect();
    }

    /// Marks all answers about the services that have changed.
    fn note_revisions(&mut self, queries: &[Query], replies: &[Reply]) {
        let mut changed = BTreeSet::new();
        for (service, reply) in queries.iter().map(Query::service).zip(replies) {
            self.uncompared.remove(service);
            if self.revisions.insert(service.clone(), reply.revision) != Some(reply.revision) {
                changed.insert(service);
            }
        }
        for (query, slot) in &mut self.slots {
            slot.is_current &= !changed.contains(query.service());
        }
    }

    /// Returns true if an answer differs from the last one.
    fn store(&mut self, queries: &[Query], replies: Vec<Reply>) -> bool {
        let mut total: usize = self.slots.values().map(|slot| slot.bytes).sum();
        let mut has_news = false;
        for (query, reply) in queries.iter().zip(replies) {
            let Some(slot) = self.slots.get_mut(query) else { continue };
            slot.is_current = true;
            let room = MAX_ANSWER_BYTES.saturating_sub(total - slot.bytes);
            let is_valid = |content: &Content| content.is_valid_for(query) && encoded_size(content) <= room;
            let content = reply.content.filter(is_valid).unwrap_or(Content::Invalid);
            let stays = match (&slot.content, &content) {
                // The loss of all pods causes a failover, which is when their calls and protections matter most.
                (Some(Content::Needs(last)), Content::Needs(next)) if last.has_pods && !next.has_pods => true,
                // With a revision, a refusal only means that the local export has not arrived there yet.
                (Some(Content::Needs(_)), Content::Refused) => reply.revision != 0,
                (last, next) => last.as_ref() == Some(next),
            };
            if stays {
                continue;
            }
            total -= slot.bytes;
            slot.bytes = encoded_size(&content);
            total += slot.bytes;
            slot.content = Some(content);
            has_news = true;
        }
        has_news
    }
}
