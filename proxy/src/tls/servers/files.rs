//! Certificates in files that are mounted into a proxy.

use std::{collections::BTreeMap, fs, sync::Arc};

use isthmus_mesh::model::credential::{MAX_BYTES, Pem, without_byte_order_marks};

/// The files in use, each with what was read.
#[derive(Default)]
pub(super) struct Files(BTreeMap<String, Result<String, String>>);

impl Files {
    /// Reads chain, key, roots and revocation lists.
    pub(super) fn read(&mut self, paths: [&String; 4]) -> Result<Arc<Pem>, String> {
        let [chain, key, roots, revocations] =
            paths.map(|path| self.0.entry(path.clone()).or_insert_with(|| read(path)).clone());
        Ok(Arc::new(Pem { chain: chain?, private_key: key?, roots: roots?, revocations: revocations? }))
    }

    pub(super) fn have_changed(&self) -> bool {
        self.0.iter().any(|(path, known)| read(path) != *known)
    }
}

fn read(path: &str) -> Result<String, String> {
    if path.is_empty() {
        return Ok(String::new());
    }
    let explain = |error| format!("cannot read {path}: {error}");
    let metadata = fs::metadata(path).map_err(explain)?;
    // A pipe, a device or a file of the kernel, which has no length, might never end.
    if !metadata.is_file() || !(1..=MAX_BYTES as u64).contains(&metadata.len()) {
        return Err(format!("{path} is not a file of 1 to {MAX_BYTES} bytes"));
    }
    let text = without_byte_order_marks(&fs::read_to_string(path).map_err(explain)?);
    // A blank revocation list would pass for a server without one.
    if text.trim().is_empty() { Err(format!("{path} has only white space")) } else { Ok(text) }
}
