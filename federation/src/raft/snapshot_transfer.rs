//! Sends a Raft snapshot to another member in parts.
//!
//! A session carries heartbeats, statements and Raft calls in order. A snapshot in one message would hold them up for as
//! long as it takes, and could not be larger than a message. After each part the receiver says how much it has. So a
//! transfer continues where it was when a session breaks.

use std::sync::{Arc, Weak};

use openraft::alias::{SnapshotMetaOf, VoteOf};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::TypeConfig;
use crate::{config::MAX_PART_SIZE, state::Blob};

/// The largest snapshot that a member accepts, in bytes. It keeps a byzantine leader from filling the memory.
const MAX_SNAPSHOT_SIZE: usize = 256 << 20;

/// Returns the copy of a snapshot that is being sent already, if there is one. openraft reads the snapshot once for each
/// member that needs it, and many clusters may join at once.
pub(super) fn share(snapshot: Vec<u8>) -> Arc<Vec<u8>> {
    static SENDING: Mutex<Weak<Vec<u8>>> = Mutex::new(Weak::new());
    let mut sending = SENDING.lock();
    let shared = sending.upgrade().filter(|shared| **shared == snapshot).unwrap_or_else(|| Arc::new(snapshot));
    *sending = Arc::downgrade(&shared);
    shared
}

/// The vote of the leader, and the position of its snapshot. Both together identify the bytes.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct SnapshotId {
    pub(super) vote: VoteOf<TypeConfig>,
    pub(super) meta: SnapshotMetaOf<TypeConfig>,
}

/// A part of a snapshot.
#[derive(Serialize, Deserialize)]
pub(super) struct Part {
    id: SnapshotId,
    /// The size of the whole snapshot.
    total: usize,
    /// The position of the first byte of the part.
    offset: usize,
    bytes: Blob,
}

impl Part {
    /// Returns the part of a snapshot that begins at `offset`, or `None` if nothing does.
    pub(super) fn cut(id: &SnapshotId, snapshot: &[u8], offset: usize) -> Option<Self> {
        let rest = snapshot.get(offset..).filter(|rest| !rest.is_empty())?;
        let bytes = rest.get(..MAX_PART_SIZE).unwrap_or(rest);
        Some(Self { id: id.clone(), total: snapshot.len(), offset, bytes: Blob(bytes.to_vec()) })
    }
}

/// The response to a [`Part`].
#[derive(Serialize, Deserialize)]
pub(super) struct PartResponse {
    /// The number of bytes that the receiver has. The next part begins there.
    pub(super) received: usize,
    /// The vote of the receiver, once it has the whole snapshot and its Raft has answered.
    pub(super) vote: Option<VoteOf<TypeConfig>>,
}

/// The snapshot that a member is receiving.
#[derive(Default)]
pub struct IncomingSnapshot(Mutex<Option<(SnapshotId, Vec<u8>)>>);

/// The state of a transfer after a part.
pub(super) enum Progress {
    /// So many bytes are there.
    Received(usize),
    /// The snapshot is complete.
    Complete(SnapshotId, Vec<u8>),
}

impl IncomingSnapshot {
    /// Adds a part. One that does not continue the received bytes is left out.
    pub(super) fn add(&self, part: Part) -> Result<Progress, String> {
        if part.total > MAX_SNAPSHOT_SIZE {
            return Err(format!("a snapshot of {} bytes is larger than {MAX_SNAPSHOT_SIZE}", part.total));
        }
        let mut incoming = self.0.lock();
        let (id, mut bytes) = incoming.take().filter(|(id, _)| *id == part.id).unwrap_or((part.id, vec![]));
        if part.offset == bytes.len() {
            bytes.reserve_exact(part.total.saturating_sub(bytes.len()));
            bytes.extend_from_slice(&part.bytes.0);
        }
        if bytes.len() >= part.total {
            return Ok(Progress::Complete(id, bytes));
        }
        let received = bytes.len();
        *incoming = Some((id, bytes));
        Ok(Progress::Received(received))
    }

    /// Forgets the transfer if another leader calls.
    pub(super) fn keep_if_from(&self, vote: &VoteOf<TypeConfig>) {
        let mut incoming = self.0.lock();
        if incoming.as_ref().is_some_and(|(id, _)| id.vote != *vote) {
            *incoming = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(term: u64) -> SnapshotId {
        SnapshotId {
            vote: VoteOf::<TypeConfig>::new_committed(term, 1),
            meta: SnapshotMetaOf::<TypeConfig> { last_log_id: None, last_membership: Default::default() },
        }
    }

    fn received(progress: Result<Progress, String>) -> usize {
        match progress.unwrap() {
            Progress::Received(count) => count,
            Progress::Complete(..) => panic!("it is not complete"),
        }
    }

    #[test]
    fn a_transfer_continues_after_a_break_and_starts_over_for_another_leader() {
        let snapshot: Vec<u8> = (0..MAX_PART_SIZE * 5 / 2).map(|at| at as u8).collect();
        let part = |term, offset| Part::cut(&id(term), &snapshot, offset).unwrap();
        let incoming = IncomingSnapshot::default();
        assert_eq!(received(incoming.add(part(1, 0))), MAX_PART_SIZE);
        assert_eq!(received(incoming.add(part(1, 0))), MAX_PART_SIZE, "the sender lost the response and starts over");
        assert_eq!(received(incoming.add(part(2, MAX_PART_SIZE))), 0, "another leader has another snapshot");
        for offset in [0, MAX_PART_SIZE] {
            received(incoming.add(part(2, offset)));
        }
        let Ok(Progress::Complete(complete, bytes)) = incoming.add(part(2, 2 * MAX_PART_SIZE)) else {
            panic!("all parts are there");
        };
        assert!(complete == id(2) && bytes == snapshot);
        assert!(Part::cut(&id(2), &snapshot, snapshot.len()).is_none());
    }

    #[test]
    fn a_transfer_that_its_leader_gave_up_does_not_stay_in_memory() {
        let incoming = IncomingSnapshot::default();
        received(incoming.add(Part::cut(&id(1), &vec![0; MAX_PART_SIZE + 1], 0).unwrap()));
        incoming.keep_if_from(&id(1).vote);
        assert!(incoming.0.lock().is_some());
        incoming.keep_if_from(&id(2).vote);
        assert!(incoming.0.lock().is_none());
        let huge = Part { id: id(1), total: MAX_SNAPSHOT_SIZE + 1, offset: 0, bytes: Blob(vec![]) };
        assert!(incoming.add(huge).is_err());
    }
}
