//! The content of the state files of [`RemoteState`].

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use isthmus_wire::federation::{MemberRecord, SignedStatement, Snapshot};
use serde::{Deserialize, Serialize};

use super::RemoteState;

/// Protobuf messages in base64. Their signatures are verified again after loading.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SavedState {
    revision: u64,
    history: String,
    members: Vec<String>,
    pub(super) statements: Vec<String>,
    /// False if an earlier release wrote the file. It has dropped the extensions of the statements.
    #[serde(default, rename = "extensions")]
    keeps_extensions: bool,
}

/// The statements that arrived between two positions of the watch.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedChanges {
    from: (u64, String),
    to: (u64, String),
    statements: Vec<String>,
}

impl SavedChanges {
    pub(super) fn new(from: (u64, String), to: (u64, String), statements: &[Arc<SignedStatement>]) -> Self {
        Self { from, to, statements: statements.iter().map(|statement| encode(statement.as_ref())).collect() }
    }
}

impl SavedState {
    /// Adds changes, unless they continue another state.
    pub(super) fn append(&mut self, SavedChanges { from: (revision, history), to, statements }: SavedChanges) {
        if revision == self.revision && history == self.history {
            (self.revision, self.history) = to;
            self.statements.extend(statements);
        }
    }

    /// Returns the messages, without those that cannot be decoded.
    pub(super) fn to_snapshot(&self) -> Snapshot {
        Snapshot { statements: decode(&self.statements), members: decode(&self.members), more: false }
    }

    /// Returns where to resume the watch: (revision, history). If the statements lack their extensions, the watch starts
    /// over, because only a snapshot brings them.
    pub(super) fn into_watch_position(self) -> (u64, String) {
        if self.keeps_extensions { (self.revision, self.history) } else { (0, String::new()) }
    }
}

/// What the state file will have. It shares the statements with [`RemoteState`], so that another thread can encode them.
pub struct Unsaved {
    revision: u64,
    history: String,
    members: Vec<MemberRecord>,
    statements: Vec<Arc<SignedStatement>>,
}

impl Unsaved {
    /// Returns the content of the state file.
    #[must_use]
    pub fn encode(&self) -> SavedState {
        SavedState {
            revision: self.revision,
            history: self.history.clone(),
            members: self.members.iter().map(encode).collect(),
            statements: self.statements.iter().map(|statement| encode(statement.as_ref())).collect(),
            keeps_extensions: true,
        }
    }
}

impl RemoteState {
    /// Returns what is to be saved.
    #[must_use]
    pub fn to_save(&self) -> Unsaved {
        Unsaved {
            revision: self.revision,
            history: self.history.clone(),
            members: self.member_records.values().cloned().collect(),
            statements: self.statements.values().flat_map(|statements| statements.signed()).cloned().collect(),
        }
    }
}

fn encode(input: &impl prost::Message) -> String {
    STANDARD.encode(input.encode_to_vec())
}

fn decode<M: prost::Message + Default>(texts: &[String]) -> Vec<M> {
    texts.iter().filter_map(|text| M::decode(STANDARD.decode(text).ok()?.as_slice()).ok()).collect()
}
