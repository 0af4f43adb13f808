//! The inventory of the local cluster. On a machine, the supervisor of its processes writes the programs to a file in
//! control's state directory, so that a control plane that restarts knows them at once.

use std::{
    collections::BTreeMap,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

use isthmus_config::compile::Resources;
use isthmus_dashboard::summary::{Catalog, Inventory};
use isthmus_mesh::model::Resource;

/// The file that `localmesh::program_report` writes.
const FILE: &str = "programs.json";
const MAX_FILE_BYTES: u64 = 1 << 20;

pub(super) struct InventoryTracker {
    file: PathBuf,
    /// What the file had when it was last valid.
    reported: Inventory,
    ports: BTreeMap<String, Vec<u16>>,
}

impl InventoryTracker {
    pub(super) fn new(state_dir: &Path) -> Self {
        let file = state_dir.join(FILE);
        Self { file, reported: Inventory::default(), ports: BTreeMap::new() }
    }

    /// Takes the ports of the services that are neither exported nor imported. The catalog has those of the others.
    pub(super) fn set_services(&mut self, catalog: &Catalog, resources: &Resources) {
        let private = catalog.entries.iter().filter(|entry| entry.exported_to.is_empty() && !entry.is_unused);
        let ports =
            private.filter_map(|entry| match &**resources.get(format!("service/{}", entry.service).as_str())? {
                Resource::Service(service) if !service.clusterset => {
                    Some((entry.service.clone(), service.ports.iter().map(|port| port.port).collect()))
                }
                _ => None,
            });
        self.ports = ports.take(Inventory::MAX_ENTRIES).collect();
    }

    /// Reads the programs again, and returns the inventory.
    pub(super) fn current(&mut self) -> Inventory {
        // There is no file on Kubernetes, and a file that is being written is whole at the next look.
        if let Some(reported) = self.read() {
            self.reported = reported;
        }
        let mut inventory = self.reported.clone();
        inventory.ports.clone_from(&self.ports);
        inventory.limited()
    }

    fn read(&self) -> Option<Inventory> {
        let mut bytes = vec![];
        File::open(&self.file).ok()?.take(MAX_FILE_BYTES).read_to_end(&mut bytes).ok()?;
        serde_json::from_slice(&bytes).ok()
    }
}
