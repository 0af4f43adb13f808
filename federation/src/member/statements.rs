//! The path of statements: published by the local control or changed in the log, then stored, sent on and trusted.

use isthmus_base::{trust::TrustRoots, trust_report};
use isthmus_types::statement::REVOCATION_LIST_PREFIX;
use isthmus_wire::federation::{MemberTrust, SignedStatement};
use rustls_pki_types::CertificateDer;
use tokio::time::Instant;

use super::Member;
use crate::{
    raft::state_machine::StateEvent,
    state::Change,
    store::{BUNDLE_KEY, Delivery, Ingested},
};

impl Member {
    /// Publishes a statement of this cluster. It is sent to all connected members at once, and waits for the Raft log
    /// in [`Pending`](crate::batch::Pending).
    pub(crate) fn publish(&self, statement: &SignedStatement) -> Ingested {
        let (ingested, statement) = self.store.receive(statement, Delivery::Whole);
        if ingested == Ingested::Applied {
            self.sessions.broadcast(&statement);
            if statement.key == "lease" {
                *self.last_heartbeat.lock() = Some(Instant::now());
            }
            self.note_published(&statement.key);
            self.update_trust_from(&statement);
        }
        // Control compares its other statements once this member has reached a peer, and that may need the new roots.
        if ingested == Ingested::Stale
            && statement.key == BUNDLE_KEY
            && self.store.statement(self.cluster(), BUNDLE_KEY).is_some_and(|held| held.content != statement.content)
        {
            self.note_reused_epoch(statement.epoch);
        }
        // A restarted member may get its own statement back from another member before control publishes it again. The
        // store then knows it, and the log may not.
        if ingested != Ingested::Refused {
            self.propose_if_missing(&statement);
        }
        ingested
    }

    /// Writes a statement to the log with the next batch, unless the log has it. Heartbeats are never written.
    pub(super) fn propose_if_missing(&self, statement: &SignedStatement) {
        let is_missing =
            || self.state_machine().is_some_and(|machine| !machine.with_state(|state| state.contains(statement)));
        if statement.key != "lease" && is_missing() {
            self.pending_statements.lock().insert(statement);
        }
    }

    /// Returns true if the pending statements have to be written to the log now.
    pub(super) fn has_due_statements(&self) -> bool {
        if self.pending_statements.lock().is_empty() {
            return false;
        }
        let is_due = self.with_state(|log| self.pending_statements.lock().is_due(log, self.cluster()));
        is_due.unwrap_or(false) || self.has_member_without_repair()
    }

    /// Returns true if a member of the mesh gets what it has missed from the log alone.
    fn has_member_without_repair(&self) -> bool {
        // Only the card tells the release of a member that has no session with this one.
        let is_unreached = |cluster: &String| cluster != self.cluster() && !self.sessions.is_connected(cluster);
        !self.sessions.all_repair() || self.store.clusters_before_repair().iter().any(is_unreached)
    }

    /// Applies a change of the replicated state to the store, the sessions and the trusted roots.
    pub(super) fn handle_state_event(&self, event: StateEvent) {
        let Some(machine) = self.state_machine() else { return };
        match event {
            StateEvent::SnapshotInstalled => machine.with_state(|state| self.store.load_state(state)),
            StateEvent::Changed(Change::Member(record)) => self.store.update_member(&self.mesh(), record),
            StateEvent::Changed(Change::Token(_)) => return,
            StateEvent::Changed(Change::Statement(statement)) => {
                let was_pending = self.pending_statements.lock().remove(&statement);
                self.store.ingest(&statement);
                // Control may be waiting for its statements to be committed, and learns it from the status.
                if was_pending && !self.has_due_statements() {
                    self.store.send_status(self.status());
                }
                return self.update_trust_from(&statement);
            }
        }
        self.update_trust();
    }

    /// Trusts the current roots of all members, each for its own trust domain, and no others.
    pub(super) fn update_trust(&self) {
        self.close_outdated_sessions();
        let has_roots_from_control = self.has_roots_from_control.lock();
        let mut trust = TrustRoots::new();
        for record in self.store.members().into_iter().filter(|record| !record.ejected) {
            let Ok(domain) = record.trust_domain.parse() else { continue };
            trust.add_revocation_lists(&domain, &self.store.bundle_entries(&record.cluster));
            if record.cluster == self.cluster() {
                // The local CA may already sign with a root that control has not published yet.
                let current = self.identity.trust();
                current.roots(&domain).iter().for_each(|root| trust.add(&domain, root.clone()));
                if *has_roots_from_control {
                    continue;
                }
            }
            self.store.roots(&record).into_iter().for_each(|root| trust.add(&domain, CertificateDer::from(root)));
        }
        self.identity.set_trust(trust);
    }

    /// Replaces the roots of the local trust domain, unless there are none. Returns what this member trusts then.
    pub(crate) fn sync_trust(&self, roots: Vec<Vec<u8>>) -> MemberTrust {
        let roots: Vec<_> = roots.into_iter().map(CertificateDer::from).collect();
        if !roots.is_empty() {
            let mut has_roots_from_control = self.has_roots_from_control.lock();
            *has_roots_from_control = true;
            if roots != self.identity.local_roots() {
                self.identity.set_local_roots(roots);
            }
        }
        let report = trust_report::of(&self.identity);
        MemberTrust { roots: report.roots, issuer: report.issuer }
    }

    /// Updates the trusted roots if the statement is a trust bundle, or begins an epoch, which may delete one.
    pub(super) fn update_trust_from(&self, statement: &SignedStatement) {
        if (statement.key == BUNDLE_KEY || statement.key == "epoch") && !self.has_current_roots(&statement.cluster) {
            self.update_trust();
            // Members of earlier releases neither pull nor answer introductions, and get no log without the leader's roots.
            if statement.key == BUNDLE_KEY && statement.cluster != self.cluster() {
                self.sessions.send_to_older(statement);
            }
        }
    }

    /// Returns true if exactly the roots of another cluster are trusted, and it has no revocation lists. A new member gets
    /// the bundles of all clusters, and would otherwise parse all roots for each bundle.
    fn has_current_roots(&self, cluster: &str) -> bool {
        let Some(record) = self.store.member(cluster).filter(|_| cluster != self.cluster()) else { return false };
        let Ok(domain) = record.trust_domain.parse() else { return false };
        let trust = self.identity.trust();
        let roots: Vec<_> = self.store.roots(&record).into_iter().map(CertificateDer::from).collect();
        let has_lists =
            self.store.bundle_entries(cluster).iter().any(|entry| entry.starts_with(REVOCATION_LIST_PREFIX));
        !has_lists && trust.revocation_lists(&domain).is_empty() && trust.roots(&domain) == roots.as_slice()
    }
}
