//! The file of a backup: a line of JSON that describes it, and the replicated state as a Raft snapshot has it.
//!
//! The state consists of signed messages, which are all verified when it is loaded. So a backup cannot contain anything
//! that the log would have refused.

use aws_lc_rs::digest;
use serde::{Deserialize, Serialize};

use crate::{error::Refusal, state::State, token};

/// The largest backup, in bytes. A larger state could not be sent to another member either.
pub const MAX_SIZE: usize = 257 << 20;
const FORMAT: &str = "isthmus federation backup";
const FORMAT_VERSION: u32 = 1;

/// The first line.
#[derive(Serialize, Deserialize)]
struct Header {
    format: String,
    version: u32,
    /// The domain of the mesh.
    mesh: String,
    /// The cluster whose member made the backup.
    cluster: String,
    /// The time in Unix seconds.
    created: u64,
    /// The checksum of everything after the first line, in hexadecimal.
    sha256: String,
}

fn checksum(content: &[u8]) -> String {
    token::to_hex(digest::digest(&digest::SHA256, content).as_ref())
}

/// Returns the file of a backup that the member of `cluster` makes at the time `created`.
///
/// # Errors
/// Fails if the state cannot be written as JSON.
pub fn encode(state: &State, cluster: &str, created: u64) -> Result<Vec<u8>, serde_json::Error> {
    let content = serde_json::to_vec(state)?;
    let header = Header {
        format: FORMAT.into(),
        version: FORMAT_VERSION,
        mesh: state.mesh().into(),
        cluster: cluster.into(),
        created,
        sha256: checksum(&content),
    };
    let mut file = serde_json::to_vec(&header)?;
    file.push(b'\n');
    file.extend(content);
    Ok(file)
}

/// Returns the state in the file of a backup.
///
/// # Errors
/// Fails if the file is no backup, from a later release, or damaged.
pub fn decode(file: &[u8]) -> Result<State, Refusal> {
    let no_backup =
        || Refusal::new("this is not the backup of a federation", "use a file of `isthmus federation backup`");
    let end = file.iter().position(|byte| *byte == b'\n').ok_or_else(no_backup)?;
    let header = file.get(..end).unwrap_or_default();
    let content = file.get(end + 1..).unwrap_or_default();
    let header: Header = serde_json::from_slice(header).map_err(|_| no_backup())?;
    if header.format != FORMAT {
        return Err(no_backup());
    }
    if header.version != FORMAT_VERSION {
        let error = format!("the backup has format {}, and this release reads {FORMAT_VERSION}", header.version);
        return Err(Refusal::new(error, "restore it with the release that made it"));
    }
    let damaged = |reason: String| Refusal::new(format!("the backup is damaged: {reason}"), "use another one");
    if checksum(content) != header.sha256 {
        return Err(damaged("its content does not match its checksum".into()));
    }
    serde_json::from_slice(content).map_err(|error| damaged(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_read_again_and_a_damaged_one_is_refused() {
        let file = encode(&State::default(), "east", 1).unwrap();
        assert_eq!(decode(&file), Ok(State::default()));
        for length in 0..file.len() {
            assert!(decode(&file[..length]).is_err(), "the first {length} bytes");
        }
        let with = |from: &str, to: &str| {
            decode(String::from_utf8(file.clone()).unwrap().replace(from, to).as_bytes()).unwrap_err().error
        };
        assert!(with("\"version\":1", "\"version\":2").contains("format 2"));
        assert!(with("\"statements\"", "\"statement\"").contains("checksum"));
        assert!(with("isthmus federation", "another").contains("not the backup"));
    }
}
