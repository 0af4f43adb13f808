//! The content of the state files of [`RemoteState`].

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use isthmus_mesh::name::{ClusterName, MeshDomain};
use isthmus_wire::signing::MAX_BATCH;
use serde::{Deserialize, Serialize, Serializer};

use super::{RemoteState, verified::Verified};
use crate::metrics::Metrics;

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
pub(super) struct SavedChanges<S = Vec<String>> {
    from: (u64, String),
    to: (u64, String),
    statements: S,
}

impl SavedState {
    /// Adds changes, unless they continue another state.
    pub(super) fn append(&mut self, SavedChanges { from: (revision, history), to, statements }: SavedChanges) {
        if revision == self.revision && history == self.history {
            (self.revision, self.history) = to;
            self.statements.extend(statements);
        }
    }
}

/// Statements that are shared with [`RemoteState`]. Another thread encodes them one by one while it writes.
pub(super) struct Statements {
    mesh: MeshDomain,
    all: Vec<(ClusterName, Arc<Verified>)>,
}

impl Statements {
    fn encoded(&self) -> impl Iterator<Item = String> {
        self.all.iter().filter_map(|(cluster, verified)| Some(encode(&verified.to_signed(&self.mesh, cluster)?)))
    }
}

impl Serialize for Statements {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.encoded())
    }
}

/// What the state file will have. Its JSON is that of [`SavedState`].
#[derive(Serialize)]
pub struct Unsaved {
    revision: u64,
    history: String,
    members: Vec<String>,
    statements: Statements,
    extensions: bool,
}

impl Unsaved {
    /// Returns the content of the state file.
    #[must_use]
    pub fn encode(&self) -> SavedState {
        SavedState {
            revision: self.revision,
            history: self.history.clone(),
            members: self.members.clone(),
            statements: self.statements.encoded().collect(),
            keeps_extensions: self.extensions,
        }
    }
}

impl RemoteState {
    /// Applies what an earlier run has saved, without the messages that cannot be decoded.
    pub(super) fn load(&mut self, saved: SavedState, metrics: &Metrics) {
        self.replace_members(decode(saved.members));
        let mut rest = saved.statements.into_iter().peekable();
        while rest.peek().is_some() {
            self.apply_statements(decode(rest.by_ref().take(MAX_BATCH)), metrics);
        }
        // If the statements lack their extensions, the watch starts over, because only a snapshot brings them.
        if saved.keeps_extensions {
            self.revision = saved.revision;
            self.history = saved.history;
        }
        self.loaded = true;
    }

    /// Returns what is to be saved.
    #[must_use]
    pub fn to_save(&self) -> Unsaved {
        let all = self.statements.iter().flat_map(|(cluster, statements)| {
            statements.all().map(move |verified| (cluster.clone(), Arc::clone(verified)))
        });
        Unsaved {
            revision: self.revision,
            history: self.history.clone(),
            members: self.member_records.values().map(encode).collect(),
            statements: Statements { mesh: self.mesh.clone(), all: all.collect() },
            extensions: true,
        }
    }

    /// Returns the recent statements, which continue the state of the position `from`.
    pub(super) fn changes_to_save(&self, from: (u64, String)) -> SavedChanges<Statements> {
        let all =
            self.recent.iter().flatten().filter_map(|(cluster, key)| {
                Some((cluster.clone(), Arc::clone(self.statements.get(cluster)?.get(key)?)))
            });
        let statements = Statements { mesh: self.mesh.clone(), all: all.collect() };
        SavedChanges { from, to: self.watch_position(), statements }
    }
}

fn encode(input: &impl prost::Message) -> String {
    STANDARD.encode(input.encode_to_vec())
}

fn decode<M: prost::Message + Default>(texts: impl IntoIterator<Item = String>) -> Vec<M> {
    texts.into_iter().filter_map(|text| M::decode(STANDARD.decode(text).ok()?.as_slice()).ok()).collect()
}
