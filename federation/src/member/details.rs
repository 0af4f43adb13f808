//! The federation as the dashboard shows it: lag and last contact of each member, tokens, and the last changes.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_base::{
    disk,
    wall_clock::{millis, unix_ms},
};
use isthmus_wire::federation::{ChangeDetails, MemberDetails, MemberProblem, MemberRecord, PeerDetails};

use super::{Member, intervals::STATUS_INTERVAL};
use crate::{
    dialer::carrier_name,
    state::{Command, history},
};

const MAX_TOKENS: usize = 200;
const MAX_CHANGES: usize = 50;
/// The file with the time of the last changes, and its format. The log has no times.
const TIMES_FILE: (&str, u32) = ("change-times.json", 1);

/// A member that is behind and applies nothing for this long does not replicate. An append and its commit take less.
const STALL_LIMIT_MS: u64 = 5000;
/// A session that has been silent for this long is about to be closed. Something arrives every second.
const SILENCE_LIMIT_MS: u64 = 3000;

/// When this member applied each change of the membership, by its position.
type ChangeTimes = BTreeMap<usize, u64>;

/// Reports the problems of a member that belongs to no mesh, and so has no other details.
pub(super) async fn report_until_joined(member: Arc<Member>) {
    while member.drain.unless_draining(tokio::time::sleep(STATUS_INTERVAL)).await.is_some() && !member.is_joined() {
        let problems = member.current_problems();
        if !problems.is_empty() || !member.details.borrow().problems.is_empty() {
            member.details.send_replace(MemberDetails { problems, ..MemberDetails::default() });
        }
    }
}

/// Updates [`Member::details`] every second.
pub(super) async fn refresh_details(member: Arc<Member>) {
    let stored = disk::load_cache(member.file(TIMES_FILE.0), TIMES_FILE.1);
    let mut times: ChangeTimes = stored.ok().flatten().unwrap_or_default();
    // The changes before this member's own join, and those of earlier runs, did not happen now.
    let before_join =
        member.raft.get().map_or(0, |(_, _, identity)| history::length(&identity.membership_history).saturating_sub(1));
    let mut known = member.history_length().max(before_join);
    while member.drain.unless_draining(tokio::time::sleep(STATUS_INTERVAL)).await.is_some() {
        let length = member.history_length();
        let now_ms = unix_ms();
        if length > known {
            for position in known.max(length.saturating_sub(MAX_CHANGES))..length {
                times.entry(position).or_insert(now_ms);
            }
            times = times.split_off(&length.saturating_sub(MAX_CHANGES));
            known = length;
            store_times(&member, times.clone()).await;
        }
        let lists =
            member.with_state(|state| (state.list_tokens(now_ms / 1000), changes(state.membership_history(), &times)));
        let (mut tokens, changes) = lists.unwrap_or_default();
        tokens.truncate(MAX_TOKENS);
        let problems = member.current_problems();
        let details =
            MemberDetails { status: Some(member.status()), peers: member.peers(now_ms), tokens, changes, problems };
        member.details.send_replace(details);
    }
}

async fn store_times(member: &Member, times: ChangeTimes) {
    let file = member.file(TIMES_FILE.0);
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || disk::store_versioned(file, TIMES_FILE.1, &times)).await
    {
        tracing::warn!(%error, "the times of the last membership changes are not stored");
    }
}

fn changes(history: &[Command], times: &ChangeTimes) -> Vec<ChangeDetails> {
    let describe = |(position, command): (usize, &Command)| {
        let at_ms = times.get(&position).copied().unwrap_or_default();
        Some(ChangeDetails { position: position as u64, at_ms, ..command.describe()? })
    };
    history::positioned(history).skip(history.len().saturating_sub(MAX_CHANGES)).filter_map(describe).collect()
}

impl Member {
    /// Returns the problems, without those of other clusters that are ejected.
    pub(crate) fn current_problems(&self) -> Vec<MemberProblem> {
        let mut problems = self.problems.list();
        problems.extend(self.key_problem());
        let membership = self.store.membership();
        for record in membership.records().filter(|record| record.ejected && record.cluster != self.cluster()) {
            problems.retain(|problem| problem.cluster != record.cluster);
        }
        problems
    }

    pub(super) fn history_length(&self) -> usize {
        self.with_state(|state| history::length(state.membership_history())).unwrap_or_default()
    }

    /// Returns the index of the last log entry that the member of a cluster is known to have applied.
    pub(super) fn applied_by(&self, cluster: &str) -> Option<u64> {
        if cluster == self.cluster() {
            return self.state_machine()?.applied().map(|id| id.index);
        }
        self.log_check.get()?.remembered(cluster).map(|state| state.index)
    }

    /// Returns all members that are not ejected, this one included.
    pub(crate) fn peers(&self, now_ms: u64) -> Vec<PeerDetails> {
        let membership = self.store.membership();
        let members = membership.records().filter(|record| !record.ejected);
        let mut peers: Vec<_> = members.map(|record| self.peer(record, now_ms)).collect();
        // The log of an excluded member is not the one that the others have to catch up with.
        let replicating = peers.iter().filter(|peer| peer.excluded.is_empty());
        let highest = replicating.filter_map(|peer| peer.applied).max().unwrap_or_default();
        let earlier = self.details.borrow().peers.clone();
        let earlier: BTreeMap<_, _> = earlier.iter().map(|peer| (&peer.cluster, peer)).collect();
        for peer in &mut peers {
            let earlier = earlier.get(&peer.cluster).copied();
            if !peer.connected {
                peer.last_contact_ms = earlier.map_or(0, |earlier| earlier.last_contact_ms);
            }
            peer.lag = peer.applied.map(|applied| highest.saturating_sub(applied));
            peer.stalled_since_ms = stalled_since(peer, earlier, now_ms);
            peer.problem = problem(peer, now_ms).unwrap_or_default();
        }
        peers
    }

    fn peer(&self, record: &MemberRecord, now_ms: u64) -> PeerDetails {
        let cluster = &record.cluster;
        let silence = if cluster == self.cluster() { Some(0) } else { self.sessions.silence(cluster).map(millis) };
        let round_trip = self.sessions.round_trip(cluster).unwrap_or_default();
        PeerDetails {
            connected: silence.is_some(),
            last_contact_ms: silence.map_or(0, |silence| now_ms.saturating_sub(silence)),
            applied: self.applied_by(cluster),
            operator: record.operator,
            excluded: self.exclusion_of(cluster).unwrap_or_default(),
            addresses: self.current_addresses(record),
            carrier: self.sessions.carrier(cluster).map(carrier_name).unwrap_or_default().to_owned(),
            round_trip_us: u64::try_from(round_trip.as_micros()).unwrap_or(u64::MAX),
            dial_error: self.dial_error(cluster),
            cluster: cluster.clone(),
            ..PeerDetails::default()
        }
    }
}

/// Returns since when a member has been behind without applying an entry, or 0. The time without a session does not
/// count, so that a member that returns has time to catch up.
fn stalled_since(peer: &PeerDetails, earlier: Option<&PeerDetails>, now_ms: u64) -> u64 {
    if !peer.connected || peer.lag.unwrap_or_default() == 0 {
        return 0;
    }
    let stalled = earlier.filter(|earlier| earlier.applied == peer.applied && earlier.stalled_since_ms != 0);
    stalled.map_or(now_ms, |earlier| earlier.stalled_since_ms)
}

/// Returns why a member does not replicate with this one.
fn problem(peer: &PeerDetails, now_ms: u64) -> Option<String> {
    if !peer.excluded.is_empty() {
        return Some(peer.excluded.clone());
    }
    if !peer.connected {
        return Some(match peer.dial_error.as_str() {
            "" if peer.addresses.is_empty() => "no session: it has no address, and does not dial".to_owned(),
            "" => "no session yet".to_owned(),
            error => format!("no session: {error}"),
        });
    }
    let silent_ms = now_ms.saturating_sub(peer.last_contact_ms);
    if silent_ms >= SILENCE_LIMIT_MS {
        return Some(format!("its session has been silent for {} s", silent_ms / 1000));
    }
    let stalled_ms = now_ms.saturating_sub(peer.stalled_since_ms);
    let lag = peer.lag.filter(|_| peer.stalled_since_ms != 0 && stalled_ms >= STALL_LIMIT_MS)?;
    let entries = if lag == 1 { "entry" } else { "entries" };
    Some(format!("it is {lag} log {entries} behind, and has applied none for {} s", stalled_ms / 1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the problem of a connected member after it has applied these of 9 entries, one figure every 3 s.
    fn problem_after(applied: &[u64]) -> Option<String> {
        let mut earlier: Option<PeerDetails> = None;
        for (now_ms, applied) in (1000..).step_by(3000).zip(applied) {
            let mut peer = PeerDetails {
                connected: true,
                last_contact_ms: now_ms,
                applied: Some(*applied),
                lag: Some(9 - applied),
                ..PeerDetails::default()
            };
            peer.stalled_since_ms = stalled_since(&peer, earlier.as_ref(), now_ms);
            earlier = Some(peer);
        }
        earlier.and_then(|last| problem(&last, last.last_contact_ms))
    }

    #[test]
    fn a_member_that_is_behind_has_a_problem_only_if_it_makes_no_progress() {
        assert_eq!(problem_after(&[0, 0, 0]).unwrap(), "it is 9 log entries behind, and has applied none for 6 s");
        assert_eq!(problem_after(&[0, 0]), None);
        assert_eq!(problem_after(&[0, 0, 0, 1, 2, 3]), None);
        assert_eq!(problem_after(&[9, 9, 9]), None);
    }
}
