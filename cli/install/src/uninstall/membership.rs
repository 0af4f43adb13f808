//! Keeps the removal of one cluster from taking the quorum or the last operator of the other clusters with it.

use anyhow::{Result, anyhow};
use isthmus_access::{json::text_at, target::MeshTarget};
use isthmus_args::MemberSelector;
use isthmus_client::federation;

use crate::progress::Progress;

/// Leaves the mesh if the other clusters depend on this one, which moves its vote.
pub async fn hand_over(target: &MeshTarget, progress: &Progress, dry_run: bool) -> Result<()> {
    // A member that does not run holds up no quorum, and a broken installation has to be removable.
    let Ok(member) = target.member_address(&MemberSelector { at: None, member: None }, None).await else {
        return Ok(());
    };
    let Ok(status) = federation::status(member).await else { return Ok(()) };
    let reason = text_at(&status, "/indispensable");
    if reason.is_empty() {
        return Ok(());
    }
    progress.step("note", format_args!("{reason}, so it has to leave the mesh first"));
    if !dry_run {
        federation::leave(member).await.map_err(|error| {
            anyhow!("nothing was deleted: {}. To remove the mesh from all clusters, add --force", error.root_cause())
        })?;
    }
    Ok(())
}
