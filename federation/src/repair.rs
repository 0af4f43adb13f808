//! Anti-entropy: a member compares its store with that of a peer, and fetches what it lacks. No leader takes part.
//!
//! ```text
//!  digest of everything ─────────────────────►
//!                       ◄───────────────────── nothing, or a digest for each origin cluster
//!  fingerprints of one origin's statements ──►
//!                       ◄───────────────────── a page of the other statements, oldest first
//! ```
//!
//! Both members pull, each with one request at a time. So a member gets no more than it can take, and the peer keeps no
//! state ([`answer`]). The store verifies what arrives, so a peer can withhold statements but not forge them. [`Ahead`]
//! does the same for changes of the membership. Nothing here has sockets or a clock.

mod claims;
mod replay;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use isthmus_types::statement::Version;
use isthmus_wire::federation::{Fetch, OriginDigest, RepairRequest, RepairResponse, SignedStatement, StatementVersion};
use prost::Message;

pub(crate) use self::{claims::Claims, replay::Replay};
pub use crate::membership::Ahead;
use crate::{
    state::{Hash, version_of},
    store::StatementStore,
};

/// A page ends with the statement that reaches this many bytes. Heartbeats wait behind it.
const PAGE_BYTES: usize = 128 << 10;
/// The most fingerprints in a request. A cluster with more statements is fetched in several ranges of versions.
const MAX_FINGERPRINTS: usize = 4096;
/// The most pages of a round, so that a peer cannot keep a round from ending.
const MAX_PAGES: usize = 4096;

fn to_wire(version: Version) -> StatementVersion {
    StatementVersion { epoch: version.epoch, number: version.number }
}

fn from_wire(version: StatementVersion) -> Version {
    Version { epoch: version.epoch, number: version.number }
}

fn origins(store: &StatementStore) -> Vec<OriginDigest> {
    let describe = |cluster: String| {
        let highest = Some(to_wire(store.highest_version(&cluster)));
        Some(OriginDigest { digest: store.digest(&cluster)?, highest, cluster })
    };
    store.clusters().into_iter().filter_map(describe).collect()
}

fn digest_of(origins: &[OriginDigest]) -> Vec<u8> {
    Hash::of(origins.iter().map(Message::encode_to_vec)).0.to_vec()
}

/// Answers a request of a peer with what the store has.
#[must_use]
pub fn answer(store: &StatementStore, request: &RepairRequest) -> RepairResponse {
    let mut response = RepairResponse::default();
    let Some(fetch) = &request.fetch else {
        let origins = origins(store);
        if digest_of(&origins) != request.digest {
            response.origins = origins;
        }
        return response;
    };
    let known: BTreeSet<_> = fetch.known.iter().take(MAX_FINGERPRINTS).copied().collect();
    let mut size = 0;
    for (version, statement) in store.by_version(&fetch.cluster) {
        let is_in_range = Some(version) > fetch.after.map(from_wire)
            && fetch.through.is_none_or(|through| version <= from_wire(through));
        if !is_in_range || known.contains(&statement.fingerprint()) {
            continue;
        }
        if size >= PAGE_BYTES {
            response.more = true;
            break;
        }
        let Some(statement) = statement.decode() else { continue };
        size += statement.encoded_len();
        response.statements.push(statement);
    }
    response
}

/// How the two members differ in one origin.
#[derive(Clone, Copy, Debug)]
struct Difference {
    /// The XOR of both digests. Statements that reach both members do not change it.
    bits: u64,
    /// The time since which every round has found these bits, and has failed to repair them.
    since: Duration,
    /// True if the origin differed in the round before too.
    is_repeated: bool,
    /// True if the round has left the origin to another peer, and so has not tried to repair it.
    was_untried: bool,
}

#[derive(Debug, Default)]
enum Step {
    Compare,
    #[default]
    ChooseOrigin,
    Fetch {
        cluster: String,
        after: Option<Version>,
        through: Option<Version>,
    },
}

/// The pulling side, for one peer. A round begins with [`Pull::begin`], and ends when there is no next request.
#[derive(Debug, Default)]
pub struct Pull {
    step: Step,
    /// The peer's digests of the origins that this round has yet to fetch.
    waiting: Vec<OriginDigest>,
    differences: BTreeMap<String, Difference>,
    compared_at: Duration,
    comparisons: u64,
    pages: usize,
    has_left_out: bool,
}

impl Pull {
    /// Begins a round.
    pub fn begin(&mut self) {
        self.step = Step::Compare;
        self.pages = 0;
        self.has_left_out = false;
    }

    /// Returns the next request of the round. `claim` returns false for an origin that another peer is delivering.
    pub fn next_request(&mut self, store: &StatementStore, claim: impl FnMut(&str) -> bool) -> Option<RepairRequest> {
        if self.pages >= MAX_PAGES {
            return None;
        }
        if matches!(self.step, Step::ChooseOrigin) {
            self.step = Step::Fetch { cluster: self.choose_origin(store, claim)?, after: None, through: None };
        }
        let Step::Fetch { cluster, after, through } = &mut self.step else {
            return Some(RepairRequest { digest: digest_of(&origins(store)), ..RepairRequest::default() });
        };
        let mut own = store.by_version(cluster);
        own.retain(|(version, _)| Some(*version) > *after);
        *through = own.get(MAX_FINGERPRINTS - 1).map(|(version, _)| *version);
        let known = own.iter().take(MAX_FINGERPRINTS).map(|(_, statement)| statement.fingerprint()).collect();
        let fetch = Fetch { cluster: cluster.clone(), after: after.map(to_wire), through: through.map(to_wire), known };
        Some(RepairRequest { fetch: Some(fetch), ..RepairRequest::default() })
    }

    fn choose_origin(&mut self, store: &StatementStore, mut claim: impl FnMut(&str) -> bool) -> Option<String> {
        while let Some(OriginDigest { cluster, digest, highest }) = self.waiting.pop() {
            let highest = highest.map(from_wire).unwrap_or_default();
            if highest == Version::default() || store.digest(&cluster) == Some(digest) {
                continue;
            }
            let is_repeated = self.differences.get(&cluster).is_some_and(|difference| difference.is_repeated);
            if highest < store.highest_version(&cluster) && !is_repeated {
                // Most likely the peer is catching up, or a statement is on its way to the peer. A busy mesh always has
                // such origins, so only the first round counts them.
                self.has_left_out |= self.comparisons == 1;
            } else if claim(&cluster) {
                return Some(cluster);
            } else {
                self.has_left_out = true;
                self.differences.entry(cluster).and_modify(|difference| difference.was_untried = true);
            }
        }
        None
    }

    /// Handles the response to the last request, and returns the statements for the store. `now` is the time since any
    /// fixed moment.
    pub fn handle_response(
        &mut self,
        store: &StatementStore,
        response: RepairResponse,
        now: Duration,
    ) -> Vec<SignedStatement> {
        let Step::Fetch { cluster, after, through } = std::mem::take(&mut self.step) else {
            self.compare(store, response.origins, now);
            return vec![];
        };
        self.pages += 1;
        let mut statements = response.statements;
        let reached = if response.more { statements.last().map(version_of) } else { through };
        statements.retain(|statement| statement.cluster == cluster && !store.has_newer(statement));
        if reached > after {
            self.step = Step::Fetch { cluster, after: reached, through: None };
        }
        statements
    }

    fn compare(&mut self, store: &StatementStore, theirs: Vec<OriginDigest>, now: Duration) {
        let earlier = std::mem::take(&mut self.differences);
        self.waiting.clear();
        self.compared_at = now;
        self.comparisons += 1;
        if theirs.is_empty() {
            return;
        }
        let mut theirs: BTreeMap<_, _> = theirs.into_iter().map(|origin| (origin.cluster.clone(), origin)).collect();
        // The peer itself notices an origin that only the peer knows.
        for own in origins(store) {
            let other = theirs.remove(&own.cluster);
            let bits = own.digest ^ other.as_ref().map_or(0, |other| other.digest);
            if bits != 0 {
                let earlier = earlier.get(&own.cluster);
                // An origin may wait long for its turn while a member catches up with a large mesh.
                let unrepaired = earlier.filter(|earlier| earlier.bits == bits && !earlier.was_untried);
                let since = unrepaired.map_or(now, |earlier| earlier.since);
                let difference = Difference { bits, since, is_repeated: earlier.is_some(), was_untried: false };
                self.differences.insert(own.cluster, difference);
                self.waiting.extend(other);
            }
        }
    }

    /// Returns true if the last round has left an origin to the next round.
    #[must_use]
    pub fn has_left_out(&self) -> bool {
        self.has_left_out
    }

    /// Returns the origin whose difference has stayed the same for the longest time, and that time.
    #[must_use]
    pub fn oldest_difference(&self) -> Option<(&str, Duration)> {
        let (origin, difference) = self.differences.iter().min_by_key(|(_, difference)| difference.since)?;
        Some((origin.as_str(), self.compared_at.saturating_sub(difference.since)))
    }
}
