//! In the end every member has the latest statements of each cluster in its store. Its log has them too, except that a
//! summary may be an earlier one if the log has nothing later of its cluster. This also holds for a reinstalled cluster,
//! whatever version its old key had reached.
//!
//! Source: docs/architecture/decisions.md, 11 and 12.

use isthmus_federation::state::version_of;
use isthmus_wire::federation::SignedStatement;

use crate::simulation::checker::{Invariant, TraceEvent};

/// Checks the final state only.
#[derive(Default)]
pub struct LatestStatementsReplicated;

impl Invariant for LatestStatementsReplicated {
    fn name(&self) -> &'static str {
        "latest_statements_replicated"
    }

    fn check(&mut self, event: &TraceEvent<'_>) -> Result<(), String> {
        let TraceEvent::Finished { members, statements } = event else { return Ok(()) };
        for member in *members {
            let known: Vec<SignedStatement> = member.state.active_statements().collect();
            for latest in *statements {
                let may_wait = latest.key.starts_with("summary/")
                    && version_of(latest) > member.state.highest_version(&latest.cluster)
                    && known.iter().any(|logged| logged.cluster == latest.cluster && logged.key == latest.key);
                let is_logged = known.contains(latest) || may_wait;
                if !is_logged || !member.store.statements.contains(latest) {
                    let SignedStatement { cluster, key, epoch, number, .. } = latest;
                    return Err(format!("{} lacks the latest {cluster}/{key} {epoch}.{number}", member.cluster));
                }
                let count = |all: &[SignedStatement]| all.iter().filter(|one| one.cluster == latest.cluster).count();
                if count(&known) != count(statements) {
                    return Err(format!("{} has a statement that {} deleted", member.cluster, latest.cluster));
                }
            }
        }
        Ok(())
    }
}
