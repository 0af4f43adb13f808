//! Runs the cluster of a machine, and changes its settings and its program while it carries traffic.
//!
//! A command only asks for a change, because its terminal may hang on a connection through this very cluster. The process
//! that is known to work tries the change, and takes it back if the cluster does not work with it. Nothing is stored
//! before the end of that trial, so a crash takes the change back too.
//!
//! | module | content |
//! | --- | --- |
//! | `change` | one change, from the request to the response |
//! | `components` | restarts processes, and judges whether the cluster works |
//! | `sidecars` | replaces the sidecars of an earlier program when they carry no connection |
//! | `handover` | replaces this program, and keeps its children |

mod change;
mod components;
mod handover;
mod sidecars;

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::Result;
use tokio::{sync::mpsc, time::sleep};

use self::{change::Changer, components::Configs, handover::Handover};
pub use crate::host_change::{Change, Changed};
use crate::{host_change::Request, mesh::Mesh, mesh_file::MeshFile, plan::process::Process, state::StateDir};

/// The time between two looks for idle sidecars, and for programs that have ended without a lease.
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);

/// The running cluster of a machine.
pub struct Host {
    changer: Changer,
    requests: mpsc::Receiver<Request>,
    /// The adopted components to which this program has given another configuration than the program before it.
    reconfigured: Vec<Process>,
}

impl Host {
    /// Starts the cluster's processes, or adopts them after an upgrade. It must be called on the main thread, because
    /// children end with the thread that has started them, and an upgrade keeps only that thread.
    ///
    /// # Errors
    /// As [`Mesh::start`], and if the directory has no cluster of a machine.
    pub fn start(state: &StateDir, binary: PathBuf) -> Result<Self> {
        let plan = state.host_plan()?;
        let handover = Handover::from_env()?;
        let configs = Configs::read(&plan, state);
        let (mesh, _) = Mesh::start(plan, MeshFile::default(), state.clone(), binary, &handover.children)?;
        let mut reconfigured = configs.changed(state);
        reconfigured.retain(|process| handover.children.contains_key(&process.name));
        let (sender, requests) = mpsc::channel(1);
        mesh.changes.get_or_init(|| sender);
        Ok(Self { changer: Changer { mesh, outdated: handover.outdated }, requests, reconfigured })
    }

    /// Returns the cluster as a mesh.
    #[must_use]
    pub fn mesh(&self) -> Arc<Mesh> {
        Arc::clone(&self.changer.mesh)
    }

    /// Carries changes out one after the other, for ever. `report` gets the lines for the log.
    pub async fn run(mut self, report: impl Fn(String)) {
        let mesh = self.mesh();
        if let Err(error) = components::restart_all(&mesh, &self.reconfigured).await {
            report(format!("{error:#}"));
        }
        let changes = async {
            loop {
                tokio::select! {
                    Some(request) = self.requests.recv() => self.changer.serve(request, &report).await,
                    () = sleep(REVIEW_INTERVAL) => {
                        if let Err(error) = self.changer.outdated.replace_idle(&mesh).await {
                            report(format!("{error:#}"));
                        }
                    }
                }
            }
        };
        let abandoned = async {
            if let Err(error) = mesh.workloads().remove_abandoned(REVIEW_INTERVAL).await {
                report(format!("{error:#}"));
            }
        };
        tokio::join!(mesh.wait_for_components(), changes, abandoned);
    }
}
