//! Finds out how far the other members have applied the log, and which commands they know.

use std::{collections::BTreeMap, time::Duration};

use isthmus_wire::federation::{Done, MemberProgress, session_frame::Body};

use super::Member;

/// The sets of commands in a hello: those of the first release, the changes of federation keys, and pruning.
pub(super) const FIRST_COMMANDS: u32 = 1;
pub(super) const KEY_CHANGES: u32 = 2;
pub(super) const PRUNING: u32 = 3;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

impl Member {
    /// Returns the members that replicate with this one.
    pub(super) fn progress_of_peers(&self) -> Vec<MemberProgress> {
        let peers = self.sessions.live_clusters().into_iter().filter(|cluster| self.replicates_with(cluster));
        let progress = |cluster: String| {
            let hello = self.admitted_hello(&cluster)?;
            Some(MemberProgress {
                applied: self.applied_by(&cluster).unwrap_or(0),
                knows_key_changes: hello.applies.contains(&KEY_CHANGES),
                knows_pruning: hello.applies.contains(&PRUNING),
                cluster,
            })
        };
        peers.filter_map(progress).collect()
    }

    /// Also returns the members that replicate with the leader. Two machines without public addresses have no session.
    pub(super) async fn progress_of_members(&self) -> BTreeMap<String, MemberProgress> {
        let mut members = self.progress_of_peers();
        let leader = self.status().leader;
        if members.iter().any(|member| member.cluster == leader && member.knows_key_changes)
            && let Ok(Body::ProgressResponse(response)) =
                self.sessions.call(&leader, Body::Progress(Done {}), CALL_TIMEOUT).await
        {
            // What this member has seen itself comes last, and so counts.
            members.splice(..0, response.members);
        }
        members.into_iter().map(|member| (member.cluster.clone(), member)).collect()
    }
}
