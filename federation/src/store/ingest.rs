//! Adds statements to the store. Each is verified with the key of the cluster that it names, whoever has delivered it.

use std::borrow::Cow;

use isthmus_types::statement::lww_map::Outcome;
use isthmus_wire::federation::{SignedStatement, watch_event::Event};
use prost::Message;

use super::{CLUSTER_INFO_KEY, Inner, StatementStore, card::Card, extension};
use crate::state::{Update, verified_write, verify_ahead, verify_extensions_ahead, version_of};

/// The result of [`StatementStore::ingest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ingested {
    /// The statement was new, or brought the extension that the known statement of its version lacked.
    Applied,
    /// This or a newer statement was known already.
    Stale,
    /// The statement is not signed by the cluster that it names, or that cluster is not a member.
    Refused,
    /// The statement is new, but its relay may have dropped its extension. The log brings the whole statement.
    Deferred,
}

/// What the path of a statement may have done to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// It comes from its own cluster, from the log, or through a member that keeps extensions.
    Whole,
    /// A member of wire version 1 has relayed it. Such a member drops extensions.
    Lossy,
}

/// A statement whose signature is valid.
enum Signed {
    /// A heartbeat is only passed on, so it is neither hashed nor compressed.
    Heartbeat,
    Kept(Update),
}

impl Signed {
    fn verify(statement: &SignedStatement, key: &[u8]) -> Option<Self> {
        if statement.key == "lease" {
            return verified_write(statement, key).map(|_| Self::Heartbeat);
        }
        Update::verify(statement, &statement.encode_to_vec(), key).map(Self::Kept)
    }
}

impl StatementStore {
    /// Verifies statements that arrived together, so that [`StatementStore::ingest`] costs less for each of them.
    pub fn verify_ahead<'a>(&self, statements: impl Iterator<Item = &'a SignedStatement>) {
        let inner = self.inner.lock();
        let new = statements.filter(|statement| !inner.has(statement));
        let keyed: Vec<_> =
            new.filter_map(|statement| Some((statement, inner.key_of_signer(statement)?.to_vec()))).collect();
        drop(inner);
        let keyed = keyed.iter().map(|(statement, key)| (*statement, key.as_slice()));
        verify_ahead(keyed.clone());
        verify_extensions_ahead(keyed);
    }

    /// Adds a statement after verifying the signature of its cluster. It does not matter who delivered it. An invalid
    /// extension is dropped, and the rest of the statement counts.
    pub fn ingest(&self, statement: &SignedStatement) -> Ingested {
        self.receive(statement, Delivery::Whole).0
    }

    /// Does what [`StatementStore::ingest`] does. Also returns the statement as it may be sent on: without an invalid
    /// extension.
    pub fn receive<'a>(
        &self,
        statement: &'a SignedStatement,
        delivery: Delivery,
    ) -> (Ingested, Cow<'a, SignedStatement>) {
        let mut inner = self.inner.lock();
        let mut checked = Cow::Borrowed(statement);
        let Some(key) = inner.key_of_signer(statement) else { return (Ingested::Refused, checked) };
        // Most statements arrive twice, directly and by the log. They are verified once.
        if inner.has(statement) {
            return (Ingested::Stale, checked);
        }
        let extension_check = extension::check(statement, key);
        if extension_check.is_err() {
            checked = Cow::Owned(extension::stripped(statement));
        }
        let Some(signed) = Signed::verify(&checked, key) else { return (Ingested::Refused, checked) };
        if let Err(reason) = extension_check {
            tracing::warn!(
                cluster = statement.cluster,
                key = statement.key,
                %reason,
                "the extension of a statement is dropped, so its pods or import details are unknown here"
            );
            *inner.invalid_extensions.entry(statement.cluster.clone()).or_default() += 1;
        }
        let ingested = match signed {
            Signed::Heartbeat => inner.apply_heartbeat(&checked),
            Signed::Kept(_) if delivery == Delivery::Lossy && inner.would_lose_extension(&checked) => {
                Ingested::Deferred
            }
            Signed::Kept(update) => inner.apply(&checked, update),
        };
        (ingested, checked)
    }
}

impl Inner {
    /// Returns the federation key that must have signed a statement, if it is of a member of this mesh.
    fn key_of_signer(&self, statement: &SignedStatement) -> Option<&[u8]> {
        let member = self.membership.member(&statement.cluster).filter(|_| statement.mesh == self.membership.mesh())?;
        Some(member.key_for(statement))
    }

    /// Returns true if this very statement is the latest under its key.
    fn has(&self, statement: &SignedStatement) -> bool {
        self.statements.get(&statement.cluster).is_some_and(|latest| latest.has_exactly(statement))
    }

    /// Returns true if `statement` would replace a statement that has an extension, and may have lost its own.
    fn would_lose_extension(&self, statement: &SignedStatement) -> bool {
        self.in_force(&statement.cluster, &statement.key).is_some_and(|known| {
            !known.extension.is_empty()
                && version_of(&known) < version_of(statement)
                && extension::may_be_stripped(statement)
        })
    }

    /// Tells the watchers of a verified heartbeat, unless they have had a later one.
    fn apply_heartbeat(&mut self, heartbeat: &SignedStatement) -> Ingested {
        let last = self.heartbeats.entry(heartbeat.cluster.clone()).or_default();
        if *last >= version_of(heartbeat) {
            return Ingested::Stale;
        }
        *last = version_of(heartbeat);
        self.history.send(Event::Heartbeat(heartbeat.clone()));
        Ingested::Applied
    }

    /// Stores a verified statement, and tells the watchers.
    fn apply(&mut self, statement: &SignedStatement, update: Update) -> Ingested {
        let SignedStatement { cluster, key, .. } = statement;
        let completes = self.in_force(cluster, key).is_some_and(|known| extension::completes(statement, &known));
        let latest = self.statements.entry(cluster.clone()).or_default();
        let outcome = if completes { latest.complete(statement, update) } else { latest.apply(statement, update) };
        if outcome == Outcome::Stale {
            return Ingested::Stale;
        }
        if key == CLUSTER_INFO_KEY || key == "epoch" {
            match self.in_force(cluster, CLUSTER_INFO_KEY).and_then(Card::parse) {
                Some(card) => self.cards.insert(cluster.clone(), card),
                None => self.cards.remove(cluster),
            };
        }
        self.history.record(Event::Statement(statement.clone()));
        Ingested::Applied
    }
}
