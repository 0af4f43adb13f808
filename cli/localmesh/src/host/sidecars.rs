//! Connections end with their sidecar. So after an upgrade, a sidecar keeps its program until it carries no connection.

use std::{collections::BTreeSet, net::SocketAddr};

use anyhow::Result;
use isthmus_client::admin;
use isthmus_mesh::ports;
use serde::{Deserialize, Serialize};

use super::components;
use crate::{
    mesh::Mesh,
    plan::process::{Process, Role},
    status::ProcessStatus,
};

/// The process ids of the sidecars that were started with an earlier program.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Outdated(BTreeSet<u32>);

impl Outdated {
    /// Returns all sidecars that run now.
    pub(super) fn all(mesh: &Mesh) -> Self {
        Self(sidecars(mesh).filter_map(|sidecar| sidecar.pid).collect())
    }

    /// Returns the names of the outdated sidecars that still run.
    pub(super) fn names(&self, mesh: &Mesh) -> Vec<String> {
        sidecars(mesh).filter(|sidecar| self.contains(sidecar)).map(|sidecar| sidecar.name).collect()
    }

    /// Returns the other sidecars.
    pub(super) fn replaced(&self, mesh: &Mesh) -> impl Iterator<Item = Process> {
        let replaced = sidecars(mesh).filter(|sidecar| !self.contains(sidecar));
        replaced.map(|ProcessStatus { cluster, name, role, address, .. }| Process { cluster, name, role, address })
    }

    /// Restarts the outdated sidecars that carry no connection, up to the first one that does not start.
    pub(super) async fn replace_idle(&self, mesh: &Mesh) -> Result<()> {
        for sidecar in sidecars(mesh).filter(|sidecar| self.contains(sidecar)) {
            let response = admin::get_json(SocketAddr::new(sidecar.address, ports::ADMIN), "/in_flight").await;
            if response.is_ok_and(|response| response.get("connections").is_some_and(|count| count == 0)) {
                // A draining sidecar would still accept connections, and cut them at its deadline.
                components::restart_at_once(mesh, &sidecar.cluster, &sidecar.name).await?;
            }
        }
        Ok(())
    }

    fn contains(&self, sidecar: &ProcessStatus) -> bool {
        sidecar.pid.is_some_and(|pid| self.0.contains(&pid))
    }
}

fn sidecars(mesh: &Mesh) -> impl Iterator<Item = ProcessStatus> {
    mesh.supervisor.processes().into_iter().filter(|process| process.role == Role::Proxy)
}
