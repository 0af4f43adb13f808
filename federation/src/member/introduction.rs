//! Lets two members trust each other again when either has missed a new root or key of the other, or its join.
//!
//! No session opens between them, so they exchange their trust bundles on a connection on which neither is verified. The
//! federation key is the lasting identity of a cluster and signs its bundle, so it does not matter who delivers a bundle.
//! An old bundle loses by its version. A stranger learns certificates of an authority and public keys.
//!
//! If the other member has missed the caller's join, the caller verifies that member and sends it the changes of the
//! membership.

use std::{convert::Infallible, time::Duration};

use isthmus_base::{backoff::Backoff, trust::TrustRoots};
use isthmus_wire::federation::{Introduction, MemberRecord, SignedStatement};
use tokio::time::{Instant, sleep, timeout};

use super::Member;
use crate::{
    dialer::{DialErrors, Dialer},
    state::{Command, KeyChange, verified_write},
    store::{BUNDLE_KEY, Ingested, extension},
};

/// The time to connect and to get the response.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// The largest response, in bytes. It has two bundles with their revocation lists.
const MAX_RESPONSE_BYTES: usize = 4 << 20;
/// The bytes of membership changes in a request. A caller without a certificate may send 256 KiB.
const MAX_CHANGES_BYTES: usize = 192 << 10;
/// Anybody can send changes of the membership, so they are verified no more often than this.
const CHANGES_INTERVAL: Duration = Duration::from_secs(1);

impl Member {
    /// Introduces this member to that of a cluster whenever one of them has refused the other.
    pub(super) async fn introduce_when_refused(&self, cluster: &str, errors: &DialErrors) -> Infallible {
        let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
        loop {
            errors.refused().await;
            if !self.sessions.is_connected(cluster) && self.introduce_to(cluster).await.is_none() {
                tracing::debug!(cluster, "a member does not answer an introduction");
            }
            sleep(backoff.next()).await;
        }
    }

    async fn introduce_to(&self, cluster: &str) -> Option<()> {
        let record = self.store.member(cluster)?;
        let mut request = Introduction { key_version: Some(record.key_version), ..self.introduction() };
        let response = self.send_introduction(&Dialer::unverified().ok()?, &record, request.clone()).await?;
        self.learn_key_changes(&response.membership_changes);
        if let Some(bundle) = response.bundle.filter(|bundle| self.is_bundle_of_member(bundle)) {
            self.accept_bundle(&bundle);
        }
        let is_own = |bundle: &SignedStatement| bundle.cluster == self.cluster() && self.is_bundle_of_member(bundle);
        if let Some(bundle) = response.conflicting.filter(is_own) {
            self.check_for_reused_epoch(&bundle);
        }
        let changes = response.history_length.map(|known| self.changes_after(known)).unwrap_or_default();
        if changes.is_empty() {
            return Some(());
        }
        let mut size = 0;
        let fits = |change: &Vec<u8>| {
            size += change.len();
            size <= MAX_CHANGES_BYTES
        };
        request.membership_changes = changes.into_iter().take_while(fits).collect();
        request.generation = self.generation().id;
        // The membership is not public, so this time the other member has to prove who it is.
        let roots = TrustRoots::clone(&self.identity.trust());
        let dialer = Dialer::anonymous(roots, &record.trust_domain.parse().ok()?).ok()?;
        self.send_introduction(&dialer, &record, request).await.map(drop)
    }

    async fn send_introduction(
        &self,
        dialer: &Dialer,
        to: &MemberRecord,
        request: Introduction,
    ) -> Option<Introduction> {
        let mut addresses = self.dial_addresses(to);
        // A stranger at an outdated address must not win the race every time.
        fastrand::shuffle(&mut addresses.tcp);
        fastrand::shuffle(&mut addresses.udp);
        let call = async {
            let connection = dialer.connect(&addresses, &DialErrors::default()).await;
            connection.client.max_decoding_message_size(MAX_RESPONSE_BYTES).introduce(request).await
        };
        Some(timeout(CALL_TIMEOUT, call).await.ok()?.ok()?.into_inner())
    }

    fn introduction(&self) -> Introduction {
        Introduction { bundle: self.store.statement(self.cluster(), BUNDLE_KEY), ..Introduction::default() }
    }

    /// Answers the introduction of a caller that is not verified.
    pub(crate) fn answer_introduction(&self, request: &Introduction) -> Introduction {
        if !request.membership_changes.is_empty() && request.generation == self.generation().id {
            let mut last = self.last_introduced_changes.lock();
            if last.is_none_or(|last| last.elapsed() >= CHANGES_INTERVAL) {
                self.learn_changes(&request.membership_changes, None);
                *last = Some(Instant::now());
            }
        }
        let mut response = self.introduction();
        if let Some(known) = request.key_version {
            response.membership_changes = self.key_changes_after(known);
        }
        match request.bundle.as_ref().filter(|bundle| self.is_bundle_of_member(bundle)) {
            // The cluster has a session, so the caller is a copy of it.
            Some(bundle) if self.sessions.is_connected(&bundle.cluster) => {}
            Some(bundle) => {
                self.accept_bundle(bundle);
                let known = self.store.statement(&bundle.cluster, BUNDLE_KEY);
                response.conflicting = known.filter(|known| known.content != bundle.content);
            }
            None => response.history_length = self.is_joined().then(|| self.committed_changes()),
        }
        response
    }

    /// Returns the encoded changes of the local key that a caller needs to verify the local bundle.
    fn key_changes_after(&self, known: u64) -> Vec<Vec<u8>> {
        let encoded = self.with_state(|state| {
            let changes = state.key_changes_after(self.cluster(), known).take(KeyChange::MAX_AHEAD);
            changes.filter_map(|change| serde_json::to_vec(change).ok()).collect()
        });
        encoded.unwrap_or_default()
    }

    /// They count in any generation, so a federation that was restored from an older backup learns them too.
    fn learn_key_changes(&self, encoded: &[Vec<u8>]) {
        let decoded =
            encoded.iter().take(KeyChange::MAX_AHEAD).filter_map(|change| serde_json::from_slice(change).ok());
        let changes: Vec<_> = decoded.filter(|command: &Command| command.key_change().is_some()).collect();
        if !changes.is_empty() {
            self.merge_ahead(changes, None);
        }
    }

    fn is_bundle_of_member(&self, bundle: &SignedStatement) -> bool {
        bundle.key == BUNDLE_KEY
            && bundle.mesh == self.mesh()
            && self
                .store
                .member(&bundle.cluster)
                .is_some_and(|author| verified_write(bundle, author.key_for(bundle)).is_some())
    }

    fn accept_bundle(&self, bundle: &SignedStatement) {
        // A bundle has no extension, and a stranger could add an invalid one to fill the log with warnings.
        let bundle = extension::stripped(bundle);
        if bundle.cluster != self.cluster() && self.store.ingest(&bundle) == Ingested::Applied {
            tracing::info!(cluster = bundle.cluster, "learned the current roots of a member without a session");
            self.sessions.relay(&bundle.cluster, &bundle);
            self.update_trust_from(&bundle);
        }
    }
}
