//! The federation as the dashboard shows it: lag and last contact of each member, tokens, and the last changes.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_runtime::{
    disk,
    wall_clock::{millis, unix_ms},
};
use isthmus_wire::federation::{ChangeDetails, MemberDetails, MemberRecord, PeerDetails};

use super::{Member, background::STATUS_INTERVAL};
use crate::state::Command;

const MAX_TOKENS: usize = 200;
const MAX_CHANGES: usize = 50;
/// The file with the time of the last changes, and its format. The log has no times.
const TIMES_FILE: (&str, u32) = ("change-times.json", 1);

/// When this member applied each change of the membership, by its position.
type ChangeTimes = BTreeMap<usize, u64>;

/// Updates [`Member::details`] every second.
pub(super) async fn refresh_details(member: Arc<Member>) {
    let stored = disk::load_versioned(member.file(TIMES_FILE.0), TIMES_FILE.1);
    let mut times: ChangeTimes = stored.ok().flatten().unwrap_or_default();
    // The changes before this member's own join, and those of earlier runs, did not happen now.
    let before_join =
        member.raft.get().map_or(0, |(_, _, identity)| identity.membership_history.len().saturating_sub(1));
    let mut known = member.history_length().max(before_join);
    while member.drain.unless_draining(tokio::time::sleep(STATUS_INTERVAL)).await.is_some() {
        let (length, now_ms) = (member.history_length(), unix_ms());
        if length > known {
            for position in known..length {
                times.entry(position).or_insert(now_ms);
            }
            (times, known) = (times.split_off(&length.saturating_sub(MAX_CHANGES)), length);
            store_times(&member, times.clone()).await;
        }
        let lists =
            member.with_state(|state| (state.list_tokens(now_ms / 1000), changes(state.membership_history(), &times)));
        let (mut tokens, changes) = lists.unwrap_or_default();
        tokens.truncate(MAX_TOKENS);
        let details = MemberDetails { status: Some(member.status()), peers: member.peers(now_ms), tokens, changes };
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
    history.iter().enumerate().skip(history.len().saturating_sub(MAX_CHANGES)).filter_map(describe).collect()
}

impl Member {
    fn history_length(&self) -> usize {
        self.with_state(|state| state.membership_history().len()).unwrap_or_default()
    }

    /// Returns the index of the last log entry that the member of a cluster is known to have applied.
    pub(super) fn applied_by(&self, cluster: &str) -> Option<u64> {
        if cluster == self.cluster() {
            return self.state_machine()?.applied().map(|id| id.index);
        }
        self.log_check.get()?.remembered(cluster).map(|state| state.index)
    }

    fn peers(&self, now_ms: u64) -> Vec<PeerDetails> {
        let members = self.store.members().into_iter().filter(|record| !record.ejected);
        let mut peers: Vec<_> = members.map(|record| self.peer(record, now_ms)).collect();
        let highest = peers.iter().filter_map(|peer| peer.applied).max().unwrap_or_default();
        for peer in &mut peers {
            peer.lag = peer.applied.map(|applied| highest.saturating_sub(applied));
        }
        peers
    }

    fn peer(&self, record: MemberRecord, now_ms: u64) -> PeerDetails {
        let cluster = &record.cluster;
        let silence = if cluster == self.cluster() { Some(0) } else { self.sessions.silence(cluster).map(millis) };
        let earlier = || {
            self.details
                .borrow()
                .peers
                .iter()
                .find(|peer| peer.cluster == *cluster)
                .map_or(0, |peer| peer.last_contact_ms)
        };
        PeerDetails {
            connected: silence.is_some(),
            last_contact_ms: silence.map_or_else(earlier, |silence| now_ms.saturating_sub(silence)),
            applied: self.applied_by(cluster),
            lag: None,
            operator: record.operator,
            excluded: self.exclusion_of(cluster).unwrap_or_default(),
            addresses: record.addresses,
            cluster: record.cluster,
        }
    }
}
