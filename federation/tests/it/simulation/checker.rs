//! Records the events of a run as a trace, and checks the invariants after each.

use std::{fmt, sync::Arc};

use isthmus_federation::state::{Command, State};
use isthmus_wire::federation::{SignedStatement, Snapshot, WatchEvent, watch_event::Event};
use parking_lot::Mutex;

use crate::simulation::{invariants::all, types::now};

/// The state of a member at the end of a run.
pub struct FinalState {
    /// The cluster of the member.
    pub cluster: String,
    /// The replicated state.
    pub state: State,
    /// The last applied log index.
    pub applied: u64,
    /// The content of the statement store.
    pub store: Snapshot,
    /// The content that a watcher of the member has.
    pub watched: Snapshot,
}

/// An event of a run.
pub enum TraceEvent<'a> {
    /// A member acted as the leader of a term.
    LeaderActive { cluster: &'a str, term: u64 },
    /// A member applied a log entry, which led to this state.
    Applied { cluster: &'a str, index: u64, term: u64, command: Option<&'a Command>, state: &'a State },
    /// A member installed a snapshot from the leader.
    SnapshotInstalled { cluster: &'a str, index: u64, state: &'a State },
    /// The author of a command learned that it is committed, and at which index.
    Acknowledged { index: u64, command: &'a Command },
    /// A watcher received an event.
    Watched { cluster: &'a str, event: &'a WatchEvent },
    /// A cluster signed this statement itself.
    StatementSigned(&'a SignedStatement),
    /// The owner of a cluster created this federation key for it.
    KeyCreated { cluster: &'a str, key: &'a [u8] },
    /// A joiner learned that it is a member.
    Joined { token: &'a str, key: &'a [u8] },
    /// An operator started to eject a cluster.
    EjectionStarted { cluster: &'a str },
    /// The files of a member were replaced by an older copy.
    CopyRestored { cluster: &'a str },
    /// A member excluded itself from replication.
    Excluded { cluster: &'a str, reason: &'a str },
    /// The run is over. `statements` are the latest of every cluster.
    Finished { members: &'a [FinalState], statements: &'a [SignedStatement] },
    /// A failure that no invariant covers.
    Failed(&'a str),
}

/// A property that must hold in every run.
pub trait Invariant: Send {
    /// Returns the name of the invariant, which is that of its file.
    fn name(&self) -> &'static str;
    /// Checks an event. Returns the reason if the invariant is violated.
    fn check(&mut self, seen: &TraceEvent<'_>) -> Result<(), String>;
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the invariant.
    pub invariant: &'static str,
    /// The reason.
    pub reason: String,
}

struct Inner {
    invariants: Vec<Box<dyn Invariant>>,
    trace: Vec<String>,
    violation: Option<Violation>,
}

/// Records events and checks the invariants. Clones share it.
#[derive(Clone)]
pub struct Checker(Arc<Mutex<Inner>>);

impl Default for Checker {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Inner { invariants: all(), trace: vec![], violation: None })))
    }
}

impl Checker {
    /// Adds an event to the trace and checks it.
    pub fn record(&self, event: &TraceEvent<'_>) {
        self.log(&event.to_string());
        let mut inner = self.0.lock();
        if inner.violation.is_some() {
            return;
        }
        let mut first = match event {
            TraceEvent::Failed(reason) => Some(Violation { invariant: "run", reason: (*reason).to_owned() }),
            _ => None,
        };
        for invariant in &mut inner.invariants {
            let checked = invariant.check(event);
            first = first.or_else(|| Some(Violation { invariant: invariant.name(), reason: checked.err()? }));
        }
        inner.violation = first;
    }

    /// Adds a line to the trace that no invariant needs.
    pub fn log(&self, line: &str) {
        let line = format!("{:>9.3} {line}", now().as_secs_f64());
        self.0.lock().trace.push(line);
    }

    /// Returns the first violation.
    pub fn violation(&self) -> Option<Violation> {
        self.0.lock().violation.clone()
    }

    /// Returns the trace so far.
    pub fn trace(&self) -> Vec<String> {
        self.0.lock().trace.clone()
    }
}

/// Returns the first three bytes in hexadecimal.
pub fn short_hex(bytes: &[u8]) -> String {
    bytes.iter().take(3).map(|byte| format!("{byte:02x}")).collect()
}

fn describe_statement(statement: &SignedStatement) -> String {
    let SignedStatement { cluster, key, epoch, number, content, .. } = statement;
    format!("{cluster}/{key} {epoch}.{number} {}", String::from_utf8_lossy(content))
}

fn describe_event(event: &WatchEvent) -> String {
    match &event.event {
        Some(Event::Snapshot(all)) => {
            format!("snapshot of {} members, {} statements", all.members.len(), all.statements.len())
        }
        Some(Event::Statement(statement)) => describe_statement(statement),
        Some(Event::Member(record)) => {
            format!("member {} {} ejected={}", record.cluster, short_hex(&record.federation_key), record.ejected)
        }
        other => format!("{other:?}"),
    }
}

impl fmt::Display for TraceEvent<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LeaderActive { cluster, term } => write!(f, "{cluster} leads term {term}"),
            Self::Applied { cluster, index, term, command: Some(command), .. } => {
                write!(f, "{cluster} applied {index} of term {term}: {command}")
            }
            Self::Applied { cluster, index, term, .. } => write!(f, "{cluster} applied {index} of term {term}"),
            Self::SnapshotInstalled { cluster, index, .. } => write!(f, "{cluster} installed a snapshot up to {index}"),
            Self::Acknowledged { index, command } => write!(f, "committed at {index}: {command}"),
            Self::Watched { cluster, event: received } => {
                write!(f, "{cluster} watched {}: {}", received.revision, describe_event(received))
            }
            Self::StatementSigned(statement) => write!(f, "signed {}", describe_statement(statement)),
            Self::KeyCreated { cluster, key } => write!(f, "{cluster} has key {}", short_hex(key)),
            Self::Joined { token, key } => write!(f, "key {} joined by token {token}", short_hex(key)),
            Self::EjectionStarted { cluster } => write!(f, "{cluster} is ejected"),
            Self::CopyRestored { cluster } => write!(f, "{cluster} gets an older copy of its files"),
            Self::Excluded { cluster, reason } => write!(f, "{cluster} excludes itself: {reason}"),
            Self::Finished { members, .. } => write!(f, "finished with {} members", members.len()),
            Self::Failed(reason) => write!(f, "failed: {reason}"),
        }
    }
}
