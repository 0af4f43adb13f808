//! Bugs that tests inject to prove that every invariant can fail. They are in the adapters around the production types,
//! never in the production code.

/// A bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// The log acknowledges entries at once, and writes them with the next ones.
    LogWriteDelayed,
    /// A member keeps its vote in memory only.
    VoteNotPersisted,
    /// The state machine forgets that a token was used.
    TokenReusable,
    /// The store accepts statements with an older version.
    StaleStatementsShown,
    /// Members do not verify signatures.
    SignaturesIgnored,
    /// A watcher misses some events.
    EventDropped,
    /// The versions of a cluster's old key apply to its new one too.
    OldKeyVersionsKept,
    /// Members do not compare their logs, so one with an older copy takes part.
    OlderCopyAccepted,
    /// A member skips some commands.
    CommandSkipped,
}
