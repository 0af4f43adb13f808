//! A change of endpoints reaches peers and backups without the log, and a restarted control plane replaces it.

use futures_util::stream;
use isthmus_base::{
    grpc,
    tls::{self, AllowedPeers},
};
use isthmus_federation::{
    backup,
    raft::{TypeConfig, log::Log},
};
use isthmus_types::statement::{ClusterInfo, Content};
use isthmus_wire::federation::{
    SignedStatement, WatchRequest, member_client::MemberClient, publish_response::Outcome, watch_event::Event,
};
use openraft::storage::RaftLogStorage;
use serde_json::json;
use tonic::transport::Channel;

use super::{Cluster, eventually};
use crate::simulation::fixtures::summary;

impl Cluster {
    fn client_of_control(&self) -> MemberClient<Channel> {
        let config = tls::client_config(&self.control_identity, AllowedPeers::Any, &[grpc::ALPN]);
        MemberClient::new(grpc::channel_with(config, self.address))
    }

    fn publish_as_control(&self, content: &Content, number: u64) -> SignedStatement {
        let (runtime, member) = self.running.as_ref().unwrap();
        let mut statement = SignedStatement {
            mesh: "mesh.local".into(),
            cluster: self.name.into(),
            key: content.key(),
            epoch: 1,
            number,
            content: serde_json::to_vec(content).unwrap(),
            ..SignedStatement::default()
        };
        member.key.sign(&mut statement);
        let response = runtime.block_on(async {
            let mut client = self.client_of_control();
            let mut responses = client.publish(stream::iter([statement.clone()])).await.unwrap().into_inner();
            responses.message().await.unwrap().unwrap()
        });
        assert_eq!(response.outcome, Some(Outcome::Accepted(true)));
        statement
    }

    fn settled_keys(&self) -> Vec<String> {
        let event = self.running.as_ref().unwrap().0.block_on(async {
            let mut client = self.client_of_control();
            let request = WatchRequest { own_statements: true, ..WatchRequest::default() };
            client.watch(request).await.unwrap().into_inner().message().await.unwrap().unwrap()
        });
        let Some(Event::Snapshot(snapshot)) = event.event else { panic!("{event:?} is no snapshot") };
        snapshot.settled_keys
    }

    fn wait_until_committed(&self, number: u64) {
        let member = &self.running.as_ref().unwrap().1;
        eventually("it is committed", || member.status().committed_number, |committed| *committed == number);
    }

    fn wait_for_statement(&self, statement: &SignedStatement) {
        let member = &self.running.as_ref().unwrap().1;
        let stored = || member.store.statement(&statement.cluster, &statement.key);
        eventually("the store has it", stored, |stored| stored.as_ref() == Some(statement));
    }
}

#[test]
fn a_change_of_endpoints_reaches_a_new_member_and_a_backup_and_delays_no_later_statement() {
    let east = Cluster::start_new("us-east", [127, 48, 203, 1]);
    let west = Cluster::start_new("us-west", [127, 48, 203, 2]);
    east.post("/bootstrap", &json!({})).unwrap();
    east.publish_as_control(&summary("a", 1), 1);
    east.wait_until_committed(1);
    let change = east.publish_as_control(&summary("a", 2), 2);
    west.join(&east);
    west.wait_for_statement(&change);
    let state = backup::decode(&west.request("GET", "/backup", vec![]).1).unwrap();
    assert!(state.contains(&change));
    assert_eq!(east.running.as_ref().unwrap().1.status().committed_number, 1);

    east.publish_as_control(&Content::ClusterInfo(ClusterInfo::default()), 3);
    east.wait_until_committed(3);
}

#[test]
fn a_new_member_of_a_large_mesh_gets_one_snapshot_and_then_the_later_endpoints() {
    let east = Cluster::start_new("us-east", [127, 48, 205, 1]);
    let mut west = Cluster::start_new("us-west", [127, 48, 205, 2]);
    east.post("/bootstrap", &json!({})).unwrap();
    let large = |group: u64, ready| {
        let Content::Summary(mut summary) = summary(&group.to_string(), ready) else { unreachable!() };
        summary.labels.insert("padding".into(), "x".repeat(50_000));
        Content::Summary(summary)
    };
    let logged: Vec<_> = (1..=4).map(|group| east.publish_as_control(&large(group, 1), group)).collect();
    east.wait_until_committed(4);
    let last_entry = east.running.as_ref().unwrap().1.status().applied;
    let change = east.publish_as_control(&large(1, 2), 5);
    west.join(&east);
    logged[1..].iter().chain([&change]).for_each(|statement| west.wait_for_statement(statement));
    eventually("it has the log", || west.running.as_ref().unwrap().1.status().applied, |applied| *applied > last_entry);

    west.kill();
    let mut log = Log::open(&west.state_dir.path().join("log.redb"), false).unwrap();
    let state = east.running.as_ref().unwrap().0.block_on(RaftLogStorage::<TypeConfig>::get_log_state(&mut log));
    assert!(state.unwrap().last_purged_log_id.is_some(), "its log begins after a snapshot");
}

#[test]
fn a_summary_from_the_log_is_not_settled_because_a_restart_may_have_lost_a_later_one() {
    let mut east = Cluster::start_new("us-east", [127, 48, 204, 1]);
    east.post("/bootstrap", &json!({})).unwrap();
    east.publish_as_control(&Content::ClusterInfo(ClusterInfo::default()), 1);
    let logged = east.publish_as_control(&summary("a", 1), 2);
    east.wait_until_committed(2);
    east.publish_as_control(&summary("a", 2), 3);
    assert_eq!(east.settled_keys(), ["card", logged.key.as_str()]);

    east.kill();
    east.start();
    east.wait_for_statement(&logged);
    assert_eq!(east.settled_keys(), ["card"]);
}
