//! Tells the CNI plugin which pods must not get a sandbox without the agent: the ambient pods that have no gate. After a
//! reboot the kubelet starts them before the agent runs, so each has an empty file on the node's disk, named by its UID.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use isthmus_mesh::model::NodePod;
use isthmus_runtime::logs::OnChange;

use super::marker::is_uid;
use crate::config::HELD_DIRECTORY;

/// The files of one node.
pub(crate) struct Holds {
    directory: PathBuf,
    /// What this agent has written. `None`: nothing yet, or another generation may have changed it.
    written: Option<BTreeSet<String>>,
    /// The pods that were held before this agent started, until their sandbox is found.
    inherited: BTreeSet<String>,
    last_failure: OnChange,
}

impl Holds {
    pub(crate) fn open(directory: PathBuf) -> Self {
        // The first update reports a directory that cannot be read.
        let inherited = list(&directory).unwrap_or_default();
        Self { directory, written: None, inherited, last_failure: OnChange::default() }
    }

    /// Holds those of the pods that need it, and releases all others. After a failure, the next call tries again.
    pub(crate) fn update<'a>(&mut self, pods: impl Iterator<Item = &'a NodePod>) {
        let without_gate = pods.filter(|pod| pod.ambient().is_some_and(|pod| !pod.has_gate) && is_uid(&pod.uid));
        let wanted = BTreeSet::from_iter(without_gate.map(|pod| pod.uid.clone()));
        if self.written.as_ref() == Some(&wanted) {
            return;
        }
        self.inherited.retain(|uid| wanted.contains(uid));
        let result = self.write(&wanted).map_err(|error| error.to_string());
        self.written = result.is_ok().then_some(wanted);
        match result {
            Ok(()) => drop(self.last_failure.clear()),
            Err(cause) if self.last_failure.is_new(&cause) => {
                tracing::error!(
                    cause,
                    "cannot write {HELD_DIRECTORY}; after a reboot, pods without a gate may start unprotected"
                );
            }
            Err(_) => {}
        }
    }

    /// Notes that another generation keeps the files now.
    pub(crate) fn leave_to_leader(&mut self) {
        self.written = None;
    }

    /// Returns true once for each pod that was held before this agent started.
    pub(crate) fn take_inherited(&mut self, uid: &str) -> bool {
        self.inherited.remove(uid)
    }

    fn write(&self, wanted: &BTreeSet<String>) -> io::Result<()> {
        let present = list(&self.directory)?;
        if present == *wanted {
            return Ok(());
        }
        fs::create_dir_all(&self.directory)?;
        for uid in present.difference(wanted) {
            fs::remove_file(self.directory.join(uid))?;
        }
        for uid in wanted.difference(&present) {
            File::create(self.directory.join(uid))?;
        }
        // The files are for a loss of power, and their directory may be new too.
        self.directory.ancestors().take(2).try_for_each(|directory| File::open(directory)?.sync_all())
    }
}

fn list(directory: &Path) -> io::Result<BTreeSet<String>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        result => result?,
    };
    let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    Ok(names.filter(|name| is_uid(name)).collect())
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::model::node_pod::{AmbientPod, Gate, Mode};

    use super::*;

    fn pod(uid: &str, mode: Mode) -> NodePod {
        let name = String::new;
        NodePod { node: name(), uid: uid.into(), namespace: name(), name: name(), gate: Gate::default(), mode }
    }

    #[test]
    fn a_pod_without_a_gate_is_held_across_restarts_until_it_leaves() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("held");
        let ambient = |has_gate| Mode::Ambient(Box::new(AmbientPod { has_gate, ..AmbientPod::default() }));
        Holds::open(directory.clone()).update([pod("a", ambient(false)), pod("b", ambient(true))].iter());
        assert_eq!(Vec::from_iter(list(&directory).unwrap()), ["a"]);

        let mut restarted = Holds::open(directory.clone());
        assert_eq!(["a", "a", "b"].map(|uid| restarted.take_inherited(uid)), [true, false, false]);
        restarted.update([pod("a", Mode::Outside { has_gate: false })].iter());
        assert!(list(&directory).unwrap().is_empty());
    }
}
