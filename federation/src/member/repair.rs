//! Runs [`crate::repair`] with each connected member, and reports the differences that it cannot mend.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use isthmus_wire::{
    federation::{RepairRequest, RepairResponse, SignedStatement, session_frame::Body},
    signing::MAX_BATCH,
};
use parking_lot::Mutex;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use super::{Member, intervals::POLL_INTERVAL};
use crate::{
    error::Refusal,
    problems::Kind,
    repair::{self, Claims, Pull, Replay},
    state::version_of,
    store::{BUNDLE_KEY, CLUSTER_INFO_KEY, Delivery, Ingested},
};

/// The shortest average time between two rounds with a peer.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
/// In a larger mesh, a member compares with one of its peers in this time. Any peer has what the member has missed.
const INTERVAL_PER_PEER: Duration = Duration::from_secs(1);
/// The pause after a round that has not fetched everything.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The time for a response. The largest page takes 10 s at 1 Mbit/s.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// A difference is reported once it has stayed the same for this long.
const REPORT_AFTER: Duration = Duration::from_secs(20);

/// What the rounds with all peers share.
#[derive(Default)]
pub(super) struct Repairs {
    claims: Mutex<Claims>,
    /// The peers with which a whole round has ended since the start.
    compared: Mutex<BTreeSet<String>>,
    /// The highest epoch in which an earlier installation of the local cluster has signed other statements.
    reused_epoch: Mutex<Option<u64>>,
    /// Held while statements are verified, so that heartbeats wait for one batch and not for one of each peer.
    turn: tokio::sync::Mutex<()>,
}

impl Repairs {
    fn claim(&self, origin: &str, peer: &str) -> bool {
        self.claims.lock().claim(origin, peer, Instant::now())
    }

    fn has_room(&self) -> bool {
        self.claims.lock().has_room(Instant::now())
    }
}

/// Keeps one task for each connected member. A new session restarts the task, because frames may have been lost.
pub(super) async fn repair_with_peers(member: Arc<Member>) {
    let mut changes = member.sessions.watch_changes();
    let mut tasks = BTreeMap::<String, (u64, JoinHandle<()>)>::new();
    loop {
        let newest = member.sessions.newest_sessions();
        tasks.retain(|peer, (session, task)| {
            let is_current = newest.get(peer) == Some(&*session);
            if !is_current {
                task.abort();
                member.problems.clear(Kind::Diverged, peer);
            }
            is_current
        });
        for (peer, session) in newest {
            tasks
                .entry(peer.clone())
                .or_insert_with(|| (session, tokio::spawn(repair_with(Arc::clone(&member), peer))));
        }
        if !matches!(member.drain.unless_draining(changes.changed()).await, Some(Ok(()))) {
            tasks.values().for_each(|(_, task)| task.abort());
            return;
        }
    }
}

async fn repair_with(member: Arc<Member>, peer: String) {
    if !member.sessions.repairs(&peer) {
        member.repairs.compared.lock().insert(peer.clone());
        return member.push_to_older(&peer).await;
    }
    member.first_state.wait(|| member.has_applied_own_join()).await;
    let mut rounds = Rounds {
        member: &member,
        peer: &peer,
        pull: Pull::default(),
        replay: Replay::default(),
        start: Instant::now(),
        differs_at: None,
    };
    loop {
        let is_whole = rounds.run().await.is_some() && !rounds.pull.has_left_out();
        member.repairs.claims.lock().release(&peer);
        if is_whole {
            member.repairs.compared.lock().insert(peer.clone());
        }
        match rounds.problem() {
            Some(problem) => member.problems.raise(Kind::Diverged, &peer, problem),
            None => member.problems.clear(Kind::Diverged, &peer),
        }
        let interval = match rounds.pull.oldest_difference() {
            _ if !is_whole => RETRY_INTERVAL,
            Some((_, age)) if !age.is_zero() => MIN_INTERVAL,
            _ => member.sessions.per_peer(INTERVAL_PER_PEER).max(MIN_INTERVAL),
        };
        sleep(interval.mul_f64(0.5 + fastrand::f64())).await;
        // A comparison would fetch nothing now.
        while !member.repairs.has_room() {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// The rounds with one peer.
struct Rounds<'a> {
    member: &'a Member,
    peer: &'a str,
    pull: Pull,
    replay: Replay,
    start: Instant,
    /// The first log entry after which both members were seen with different Raft states.
    differs_at: Option<u64>,
}

impl Rounds<'_> {
    /// Runs one round. Returns `None` if the peer does not answer.
    async fn run(&mut self) -> Option<()> {
        let Self { member, peer, .. } = *self;
        self.pull.begin();
        while let Some(mut request) = self.pull.next_request(&member.store, |origin| member.repairs.claim(origin, peer))
        {
            request.history_length = member.committed_changes();
            let is_comparison = request.fetch.is_none();
            let response = match member.sessions.call(peer, Body::Repair(request), CALL_TIMEOUT).await {
                Ok(Body::RepairResponse(response)) if !response.busy => response,
                _ => return None,
            };
            if is_comparison && !member.is_of_other_generation(peer) {
                member.learn_changes(&response.membership_changes, Some(peer));
                let (applied, digest) = member.state_machine()?.digest();
                self.replay.observe(applied, response.applied, self.start.elapsed());
                if applied == response.applied && applied > 0 {
                    self.differs_at = (digest != response.state_digest).then_some(self.differs_at.unwrap_or(applied));
                }
            }
            let statements = self.pull.handle_response(&member.store, response, self.start.elapsed());
            for batch in statements.chunks(MAX_BATCH) {
                let _turn = member.repairs.turn.lock().await;
                member.accept_repaired(peer, batch);
                tokio::task::yield_now().await;
            }
        }
        Some(())
    }

    fn problem(&self) -> Option<Refusal> {
        let Self { member, peer, .. } = *self;
        let local = member.cluster();
        // An exclusion is reported already, with its own remedy.
        if member.exclusion(peer).is_some() {
            return None;
        }
        if let Some(index) = self.differs_at {
            return Some(Refusal::new(
                format!("{local} and {peer} have different states after log entry {index}, so one has damaged files"),
                "let the federation member that differs from the others join again: stop it, move its state directory \
                 away, start it, and use a token of an admin cluster",
            ));
        }
        if self.start.elapsed() < self.replay.last_seen() + REPORT_AFTER {
            return None;
        }
        let (origin, _) = self.pull.oldest_difference().filter(|(_, age)| *age >= REPORT_AFTER)?;
        Some(Refusal::new(
            format!("{local} and {peer} disagree on what {origin} has published, and cannot repair that"),
            format!(
                "if only one of them lists {origin} in `isthmus federation status`, restore the quorum; otherwise stop \
                 any copy of {origin}, and restart its control plane"
            ),
        ))
    }
}

impl Member {
    /// Answers a request of a peer.
    pub(super) fn answer_repair(&self, request: &RepairRequest) -> RepairResponse {
        let mut response = repair::answer(&self.store, request);
        if let (None, Some(machine)) = (&request.fetch, self.state_machine()) {
            response.membership_changes = self.changes_after(request.history_length);
            (response.applied, response.state_digest) = machine.digest();
        }
        response
    }

    fn accept_repaired(&self, peer: &str, statements: &[SignedStatement]) {
        self.store.verify_ahead(statements.iter());
        let is_of_other_generation = self.is_of_other_generation(peer);
        for statement in statements {
            let (ingested, statement) = self.store.receive(statement, Delivery::Whole);
            let is_own = statement.cluster == self.cluster();
            match ingested {
                Ingested::Applied => {
                    self.repairs.claim(&statement.cluster, peer);
                    self.update_trust_from(&statement);
                    // No other member writes these to this member's log.
                    if is_own || is_of_other_generation {
                        self.propose_if_missing(&statement);
                    }
                }
                Ingested::Stale if is_own => self.check_for_reused_epoch(&statement),
                Ingested::Stale | Ingested::Deferred => {}
                // The peer knows the origin by another key, so the rest would be refused too.
                Ingested::Refused => return,
            }
        }
    }

    /// Notes a verified statement of the local cluster that has another content than the one in force here, and is not
    /// older. Control has then lost its files, and counts its versions a second time.
    pub(super) fn check_for_reused_epoch(&self, statement: &SignedStatement) {
        let own = self.store.statement(self.cluster(), &statement.key);
        if own.is_some_and(|own| version_of(&own) <= version_of(statement) && own.content != statement.content) {
            self.note_reused_epoch(statement.epoch);
        }
    }

    pub(super) fn note_reused_epoch(&self, epoch: u64) {
        let mut reused = self.repairs.reused_epoch.lock();
        *reused = (*reused).max(Some(epoch));
    }

    /// Returns an epoch above which control has to publish, or other members would keep what they have.
    pub(crate) fn reused_epoch(&self) -> Option<u64> {
        *self.repairs.reused_epoch.lock()
    }

    /// Sends a member that does not pull what it needs most: all addresses and roots, and the local statements.
    async fn push_to_older(&self, peer: &str) {
        for cluster in self.store.clusters() {
            for key in [CLUSTER_INFO_KEY, BUNDLE_KEY] {
                if let Some(statement) = self.store.statement(&cluster, key) {
                    self.sessions.send_when_idle(peer, statement).await;
                }
            }
        }
        for (_, statement) in self.store.by_version(self.cluster()) {
            if let Some(statement) = statement.decode() {
                self.sessions.send_when_idle(peer, statement).await;
            }
        }
    }

    /// Returns true if this member has fetched everything from a peer since its start, or the peer's release offers nothing.
    pub(crate) fn has_compared_with(&self, cluster: &str) -> bool {
        self.repairs.compared.lock().contains(cluster)
    }

    /// Checks that this member has the log up to its own join, and all statements of a peer.
    ///
    /// # Errors
    /// Says what is missing.
    pub(crate) fn check_in_step(&self) -> Result<(), String> {
        if let Some(reason) = self.local_exclusion() {
            return Err(reason);
        }
        let mut others = self.store.clusters();
        others.retain(|cluster| cluster != self.cluster());
        let missing = if !self.has_applied_own_join() {
            "the leader has not sent it the log yet"
        } else if others.is_empty() || others.iter().any(|cluster| self.has_compared_with(cluster)) {
            return Ok(());
        } else {
            "it has not fetched the statements of the other clusters yet"
        };
        let Some(cluster) = others.iter().find(|cluster| !self.sessions.is_connected(cluster)) else {
            return Err(missing.to_owned());
        };
        Err(match self.dial_error(cluster).as_str() {
            "" => format!("{missing}, and it has no session with {cluster}"),
            error => format!("{missing}, and it has no session with {cluster} ({error})"),
        })
    }
}
