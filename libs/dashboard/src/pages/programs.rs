//! The programs of all clusters, and the addresses at which services are called.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    api::{Program, ProgramState},
    state::State,
};

/// Returns all programs, or those of one service.
pub(crate) fn programs(state: &State, service: Option<&str>) -> Vec<Program> {
    let is_selected = |program: &&Program| service.is_none() || program.service.as_deref() == service;
    let mut addresses_by_service = BTreeMap::new();
    let mut rows = vec![];
    for (cluster, inventory) in state.inventories() {
        for program in inventory.programs.iter().filter(is_selected) {
            let mut row = Program { cluster: cluster.to_string(), ..program.clone() };
            if let Some(name) = &program.service {
                row.addresses.clone_from(addresses_by_service.entry(name).or_insert_with(|| addresses(state, name)));
            }
            if state.current(cluster).is_none() {
                row.state = ProgramState::Unknown;
            }
            rows.push(row);
        }
    }
    rows.sort_by(|a, b| a.state.cmp(&b.state).then(a.name.cmp(&b.name)));
    rows
}

/// Returns `host:port` for each port of a service. The host is that of all clusters if any cluster exports it.
pub(crate) fn addresses(state: &State, service: &str) -> Vec<String> {
    let Some((namespace, name)) = service.split_once('/') else {
        return vec![];
    };
    let entries = state.last_summaries().flat_map(|(_, summary)| &summary.catalog.entries);
    let exports: Vec<_> = entries.filter(|entry| entry.service == service && !entry.exported_to.is_empty()).collect();
    let domain = if exports.is_empty() { "cluster" } else { "clusterset" };
    let host = format!("{name}.{namespace}.svc.{domain}.local");
    let ports: BTreeSet<u32> = if exports.is_empty() {
        let private = state.inventories().filter_map(|(_, inventory)| inventory.ports.get(service));
        private.flatten().copied().map(u32::from).collect()
    } else {
        exports.iter().flat_map(|entry| &entry.ports).copied().collect()
    };
    ports.iter().map(|port| format!("{host}:{port}")).collect()
}
