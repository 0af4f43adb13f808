//! Makes room in a state directory that has a stopped mesh with other clusters, such as the demo.

use std::{fs, io::ErrorKind, path::PathBuf};

use anyhow::{Context, Result};
use isthmus_localmesh::{plan::Plan, state::StateDir};

/// The plan goes last, so that the next start finishes an interrupted move.
const MOVED: [&str; 4] = ["clusters", "logs", "workloads.json", "mesh.json"];

/// Moves such a mesh into a state directory below this one, and returns that. It is not deleted, because users edit its
/// configuration. The cluster of a machine is never moved.
pub fn set_aside(state: &StateDir, plan: &Plan) -> Result<Option<PathBuf>> {
    if !state.has_mesh() || state.has_host() {
        return Ok(None);
    }
    let _lock = state.lock()?;
    if state.initial_plan()?.with_ingress(false).clusters == plan.clone().with_ingress(false).clusters {
        return Ok(None);
    }
    let mut candidates = (1..u32::MAX).map(|number| state.path().join(format!("earlier-{number}")));
    let target = candidates.find(|path| !path.join("mesh.json").exists()).context("too many earlier meshes")?;
    let _target_lock = StateDir::new(&target)?.lock()?;
    for name in MOVED {
        match fs::rename(state.path().join(name), target.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            moved => moved.with_context(|| format!("cannot move the earlier mesh to {}", target.display()))?,
        }
    }
    Ok(Some(target))
}

#[cfg(test)]
mod tests {
    use isthmus_localmesh::plan::bookinfo;

    use super::*;

    #[test]
    fn another_mesh_moves_with_its_files() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::new(dir.path()).unwrap();
        let demo = bookinfo::plan(3, 1).unwrap();
        fs::write(dir.path().join("lock"), "").unwrap();
        fs::create_dir_all(state.config_dir(&demo.clusters[0].name)).unwrap();
        state.record_plan(&demo).unwrap();
        let own = bookinfo::without_workloads(1, 1).unwrap();
        let earlier = StateDir::new(&set_aside(&state, &own).unwrap().unwrap()).unwrap();
        assert_eq!(earlier.plan().unwrap(), demo);
        assert!(earlier.config_dir(&demo.clusters[0].name).exists());
        state.record_plan(&own).unwrap();
    }
}
