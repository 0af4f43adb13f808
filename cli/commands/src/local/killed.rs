//! Corrects the headline of `isthmus status` in the moment after `isthmus cluster kill`. The other clusters need a few
//! seconds to notice the loss, whereas `isthmus up` knows of it at once.

use isthmus_dashboard::api::{Level, overview::Mesh};
use isthmus_localmesh::status::{ClusterStatus, ProcessState};

/// Replaces a healthy headline if it counts a cluster whose processes were all killed.
pub(super) fn correct_headline(mesh: &mut Mesh, clusters: &[ClusterStatus]) {
    if mesh.summary.level != Level::Ok {
        return;
    }
    // An ejected cluster and a machine that may sleep do not report, and the mesh is healthy without them.
    let is_counted = |name: &&str| mesh.clusters.iter().any(|cluster| cluster.name == *name && cluster.reporting);
    let killed = clusters.iter().filter(|cluster| is_killed(cluster)).map(|cluster| cluster.name.as_str());
    let unnoticed: Vec<_> = killed.filter(is_counted).collect();
    if unnoticed.is_empty() {
        return;
    }
    mesh.summary.level = Level::Warning;
    mesh.summary.headline = format!("The mesh has not noticed yet that {} was killed.", unnoticed.join(" or "));
    mesh.summary.detail = "That takes a few seconds. Run `isthmus status` again.".to_owned();
}

fn is_killed(cluster: &ClusterStatus) -> bool {
    let has = |state| cluster.processes.iter().any(|process| process.state == state);
    has(ProcessState::Killed) && !has(ProcessState::Running)
}

#[cfg(test)]
mod tests {
    use isthmus_dashboard::api::Cluster;

    use super::*;
    use crate::local::live_view::tests::status;

    const EARLIER: &str = "The earlier headline.";

    fn headline(level: Level, is_reporting: bool, gateway: ProcessState) -> String {
        let mut mesh = Mesh::default();
        mesh.summary.level = level;
        mesh.summary.headline = EARLIER.into();
        mesh.clusters = vec![Cluster { name: "us-east".into(), reporting: is_reporting, ..Cluster::default() }];
        let mut clusters = status().clusters;
        for process in &mut clusters[0].processes {
            process.state = if process.name == "gateway" { gateway } else { ProcessState::Killed };
        }
        correct_headline(&mut mesh, &clusters);
        mesh.summary.headline
    }

    #[test]
    fn a_killed_cluster_is_never_called_healthy() {
        let corrected = headline(Level::Ok, true, ProcessState::Killed);
        assert_eq!(corrected, "The mesh has not noticed yet that us-east was killed.");
    }

    #[test]
    fn what_the_mesh_knows_stays() {
        assert_eq!(headline(Level::Warning, true, ProcessState::Killed), EARLIER);
        assert_eq!(headline(Level::Ok, false, ProcessState::Killed), EARLIER);
        assert_eq!(headline(Level::Ok, true, ProcessState::Running), EARLIER);
    }
}
