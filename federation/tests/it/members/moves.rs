//! Members that have lost each other because their addresses changed meet again, with or without a quorum.

use std::net::SocketAddr;

use isthmus_federation::store::Ingested;
use isthmus_types::statement::{ClusterInfo, Content, GatewayAddresses};
use isthmus_wire::federation::SignedStatement;
use serde_json::{Value, json};

use crate::members::{Cluster, contains, eventually};

impl Cluster {
    /// Starts the member at another port. Its store has the new address, as if control had published it.
    fn start_moved(&mut self) {
        self.address.set_port(self.address.port() + 1);
        self.start();
        self.publish(self.address, self);
    }

    /// Puts the statement that this cluster has an address into the store of `reader`.
    fn publish(&self, address: SocketAddr, reader: &Self) {
        let member = &self.running.as_ref().unwrap().1;
        let gateways = GatewayAddresses::udp_and_tcp(vec![address.to_string()]);
        let content = Content::ClusterInfo(ClusterInfo { gateways, ..ClusterInfo::default() });
        let mut statement = SignedStatement {
            mesh: "mesh.local".into(),
            cluster: self.name.into(),
            key: content.key(),
            epoch: 1,
            number: address.port().into(),
            content: serde_json::to_vec(&content).unwrap(),
            ..SignedStatement::default()
        };
        member.key.sign(&mut statement);
        assert_eq!(reader.running.as_ref().unwrap().1.store.ingest(&statement), Ingested::Applied);
    }

    fn tell(&self, cluster: &str, address: impl ToString) -> Result<Value, String> {
        self.post("/address", &json!({ "cluster": cluster, "addresses": [address.to_string()] }))
    }

    fn wait_for_sessions(&self, clusters: &[&str]) {
        eventually("the sessions are open", || self.status()["sessions"].clone(), |open| *open == json!(clusters));
    }
}

#[test]
fn after_all_have_moved_one_address_for_each_cluster_lets_all_meet() {
    let mut east = Cluster::start_new("us-east", [127, 0, 220, 1]);
    let mut west = Cluster::start_new("us-west", [127, 0, 220, 2]);
    let mut south = Cluster::start_new("ap-south", [127, 0, 220, 3]);
    east.post("/bootstrap", &json!({})).unwrap();
    west.join(&east);
    south.join(&east);
    west.wait_for_sessions(&["ap-south", "us-east"]);
    [&mut east, &mut west, &mut south].into_iter().for_each(Cluster::kill);
    [&mut east, &mut west, &mut south].into_iter().for_each(Cluster::start_moved);
    eventually("the old address is named", || east.member("us-west", "problem"), contains("TCP to 127.0.220.2:15050"));

    for other in [&west, &south] {
        let report = east.tell(other.name, other.address).unwrap();
        assert_eq!(report["reached"], true, "{report}");
        assert_eq!(report["published"]["tcp"], json!([other.address]));
    }
    // The log does not have the new addresses, so these two know them only from their sessions with us-east.
    west.wait_for_sessions(&["ap-south", "us-east"]);
    assert_eq!(west.member("us-east", "addresses"), json!([east.address]));
}

#[test]
fn a_wrong_address_is_reported_and_one_that_is_right_later_outlives_a_restart() {
    let mut east = Cluster::start_new("us-east", [127, 0, 221, 1]);
    let mut west = Cluster::start_new("us-west", [127, 0, 221, 2]);
    let stranger = Cluster::start_new("us-east", [127, 0, 221, 3]);
    east.post("/bootstrap", &json!({})).unwrap();
    west.join(&east);
    east.kill();
    assert!(west.tell("us-west", east.address).unwrap_err().contains("us-west itself"));
    assert!(west.tell("nowhere", east.address).unwrap_err().contains("not a member"));
    assert!(west.tell("us-east", "127.0.221.1").unwrap_err().contains("not HOST:PORT"));

    let addresses = [stranger.address.to_string(), "127.0.221.1:15051".to_owned()];
    let report = west.post("/address", &json!({ "cluster": "us-east", "addresses": addresses })).unwrap();
    assert_eq!(report["reached"], false);
    assert!(contains("certificate")(&report["error"]) && contains("refused")(&report["error"]), "{report}");
    assert_eq!(west.status()["sessions"], json!([]));

    west.dial_out_only();
    east.start_moved();
    west.wait_for_sessions(&["us-east"]);
    eventually("it is superseded", || west.member("us-east", "addresses"), |known| *known == json!([east.address]));
}

#[test]
fn a_member_without_an_open_port_returns_to_a_cluster_that_has_published_a_wrong_address() {
    let mut east = Cluster::start_new("us-east", [127, 0, 222, 11]);
    let mut west = Cluster::start_new("us-west", [127, 0, 222, 12]);
    west.advertise = vec![west.address];
    west.dial_out_only();
    east.post("/bootstrap", &json!({})).unwrap();
    west.join(&east);
    // The join entry keeps the first address, and so is of no help.
    east.advertise = vec![east.address];
    east.kill();
    west.wait_for_sessions(&[]);
    east.start_moved();
    east.publish(east.address, &west);
    west.wait_for_sessions(&["us-east"]);

    east.publish(SocketAddr::new(east.address.ip(), east.address.port() + 1), &west);
    east.kill();
    west.wait_for_sessions(&[]);
    east.start();
    west.wait_for_sessions(&["us-east"]);
}

#[test]
fn a_token_leads_to_an_issuer_that_has_moved() {
    let mut east = Cluster::start_new("us-east", [127, 0, 222, 1]);
    let mut west = Cluster::start_new("us-west", [127, 0, 222, 2]);
    west.advertise = vec![west.address];
    west.dial_out_only();
    east.post("/bootstrap", &json!({})).unwrap();
    east.kill();
    east.start_moved();
    west.join(&east);
    west.wait_for_sessions(&["us-east"]);

    east.kill();
    west.wait_for_sessions(&[]);
    east.start_moved();
    let token = east.post("/tokens", &json!({ "cluster": "us-west" })).unwrap();
    let join = || west.post("/join", &json!({ "token": token["token"] }));
    assert_eq!(join().unwrap()["reconnected"], true);
    assert_eq!(west.status()["sessions"], json!(["us-east"]));
    assert_eq!(join().unwrap()["unchanged"], true);
}
