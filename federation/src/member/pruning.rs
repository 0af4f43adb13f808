//! Lets an operator [prune](crate::state::internal::Pruning) the membership history once many tokens have expired.

use std::{sync::Arc, time::Duration};

use isthmus_base::{backoff::Backoff, wall_clock::unix_ms};
use isthmus_wire::federation::MemberProgress;
use tokio::time::sleep;

use super::{Member, intervals::STATUS_INTERVAL, rotation::EARLIER_RELEASES};
use crate::{error::Refusal, state::internal::Pruning};

/// So many tokens are about 200 KB. Most meshes never have them, and so stay open to clusters of earlier releases.
const MIN_PRUNABLE: usize = 500;
/// For this long after its expiry, a token is still listed and refused as expired. It also covers wrong clocks.
const RETENTION: Duration = Duration::from_secs(24 * 3600);
const MAX_INTERVAL: Duration = Duration::from_secs(600);

pub(super) async fn prune_history(member: Arc<Member>) {
    // The first looks follow each other closely, because a start is often the upgrade that a pruning has waited for.
    let mut intervals = Backoff::new(STATUS_INTERVAL, MAX_INTERVAL);
    while member.drain.unless_draining(sleep(intervals.next())).await.is_some() {
        if let Err(refusal) = member.prune_if_due().await {
            tracing::debug!(%refusal, "expired join tokens are not removed yet");
        }
    }
}

impl Member {
    async fn prune_if_due(&self) -> Result<(), Refusal> {
        // A leader without a quorum would append every attempt.
        if !self.is_operator() || !self.status().quorum {
            return Ok(());
        }
        let expired_before = (unix_ms() / 1000).saturating_sub(RETENTION.as_secs());
        let (count, pruning, clusters) = self.with_state(|state| {
            let members = state.members().filter(|record| !record.ejected && record.cluster != self.cluster());
            let clusters: Vec<_> = members.map(|record| record.cluster.clone()).collect();
            (state.count_prunable(expired_before), Pruning::new(expired_before, state.next_raft_id()), clusters)
        })?;
        if count < MIN_PRUNABLE {
            return Ok(());
        }
        let progress = self.progress_of_members().await;
        let is_earlier =
            |cluster: &&String| !knows_pruning(progress.get(*cluster), self.release_of(cluster).as_deref());
        if let Some(cluster) = clusters.iter().find(is_earlier) {
            return Err(Refusal::new(format!("{cluster} may run a release before 0.6.0"), "upgrade or eject it"));
        }
        self.write(pruning.sign(&self.mesh(), self.cluster(), &self.signing_key())).await?;
        tracing::info!(count, "expired join tokens are removed from the membership history");
        Ok(())
    }
}

/// A member that is away, such as a laptop, counts with the last release that its cluster has published.
fn knows_pruning(member: Option<&MemberProgress>, release: Option<&str>) -> bool {
    let is_earlier = |release: &str| EARLIER_RELEASES.iter().chain(&["0.5."]).any(|one| release.starts_with(one));
    member.map_or(release.is_some_and(|release| !is_earlier(release)), |member| member.knows_pruning)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_of_an_earlier_or_unknown_release_holds_a_pruning_back() {
        for (release, expected) in
            [(None, false), (Some("0.4.0"), false), (Some("0.5.0"), false), (Some("0.6.0"), true)]
        {
            assert_eq!(knows_pruning(None, release), expected, "{release:?}");
        }
        assert!(!knows_pruning(Some(&MemberProgress::default()), Some("0.6.0")), "only its control plane is upgraded");
    }
}
