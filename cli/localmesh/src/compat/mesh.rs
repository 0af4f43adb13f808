//! The starts of a mesh that adopts no processes.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use anyhow::Result;

use crate::{
    mesh::Mesh,
    mesh_file::MeshFile,
    plan::Plan,
    state::{StartMode, StateDir},
};

#[doc(hidden)]
impl Mesh {
    /// Locks the state directory, writes all files and starts all processes, without waiting for them.
    ///
    /// # Errors
    /// Fails if the directory belongs to another mesh, an address is in use, a file cannot be written, or the emulated
    /// network cannot be created.
    pub fn spawn(plan: Plan, state: StateDir, binary: PathBuf) -> Result<(Arc<Self>, StartMode)> {
        Self::start(plan, MeshFile::default(), state, binary, &BTreeMap::new())
    }

    /// As [`Self::spawn`], with the configuration of a mesh file. [`Self::bring_up`] starts the file's programs.
    ///
    /// # Errors
    /// As [`Self::spawn`].
    pub fn spawn_with(plan: Plan, file: MeshFile, state: StateDir, binary: PathBuf) -> Result<(Arc<Self>, StartMode)> {
        Self::start(plan, file, state, binary, &BTreeMap::new())
    }
}
