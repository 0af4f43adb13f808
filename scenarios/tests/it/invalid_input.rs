//! Invalid input to a running mesh: invalid tokens, a member that forges statements of another cluster, malformed data on
//! every port, a truncated Raft log, a full disk. Each problem is reported in one clear line. No process panics, no
//! committed data is lost, and traffic continues without errors.

mod byzantine_member;
mod disk;
mod malformed_input;
mod raft_log;
mod test_mesh;
mod tokens;

use std::time::Instant;

use test_mesh::TestMesh;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_input_is_reported_and_has_no_further_effect() {
    let test = TestMesh::start(110).await;
    let (traffic, started_at) = (test.traffic(), Instant::now());
    let log_progress = |name: &str| println!("--- {name}: done {:?} after the mesh was up", started_at.elapsed());
    tokens::invalid_tokens_are_rejected_with_the_reason(&test).await;
    log_progress("tokens");
    byzantine_member::statements_for_another_cluster_are_rejected_even_from_the_leader(&test).await;
    log_progress("byzantine member");
    malformed_input::malformed_input_on_every_port_is_harmless(&test).await;
    log_progress("malformed input");
    raft_log::a_truncated_raft_log_and_an_older_copy_are_rejected_and_the_remedy_works(&test).await;
    log_progress("truncated Raft log");
    disk::a_full_disk_loses_no_committed_write_and_no_request(&test).await;
    log_progress("full disk");
    traffic.finish_without_failures().await;
    test.assert_no_panics();
    test.mesh.supervisor.stop().await;
}
