//! Members with real files and sessions on loopback. Their processes end, and their state directories are replaced by
//! older copies or lost.

mod carriers;
mod compat;
mod departures;
mod endpoints;
mod fleets;
mod moves;
mod pruning;
mod repair;
mod shutdown;
mod takeovers;
mod writes;

use std::{
    fmt::Debug,
    net::{IpAddr, SocketAddr},
    os::unix::fs::PermissionsExt,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    body::{self, Body},
    http::{Request, StatusCode},
};
use isthmus_base::{
    drain::Drain,
    grpc,
    identity::{Identity, Leaf},
    listen,
    tls::{self, AllowedPeers, ClientAuth},
    trust::TrustRoots,
};
use isthmus_federation::{Config, Fleet, Timing, admin, grpc::Service, join::follow_config, member::Member};
use isthmus_wire::{
    MAX_SUMMARY_SIZE,
    federation::{
        SignedSummary, admission_server::AdmissionServer, member_server::MemberServer, standing_server::StandingServer,
    },
    signing::FederationKey,
};
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use tower::ServiceExt;

const LIMIT: Duration = Duration::from_secs(60);
const ALPN: &[u8] = b"isthmus-member/1";

/// A cluster with its keys, and its member while it runs.
struct Cluster {
    name: &'static str,
    address: SocketAddr,
    key: Vec<u8>,
    identity: Identity,
    gateway_identity: Identity,
    control_identity: Identity,
    /// What it advertises in place of its own address.
    advertise: Vec<SocketAddr>,
    is_learner: bool,
    fleet: Fleet,
    state_dir: tempfile::TempDir,
    running: Option<(Runtime, Arc<Member>)>,
}

/// Returns the identities of the member, the gateway and control of a new cluster.
fn identities(name: &str) -> [Identity; 3] {
    let root_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut root = CertificateParams::default();
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    root.distinguished_name.push(DnType::CommonName, format!("root of {name}"));
    let root_certificate = root.self_signed(&root_key).unwrap().der().clone();
    let issuer = Issuer::new(root, root_key);
    ["federation", "gateway", "control"].map(|account| {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut leaf = CertificateParams::default();
        let id = format!("spiffe://{name}.mesh.local/ns/isthmus-system/sa/{account}");
        leaf.subject_alt_names = vec![SanType::URI(id.as_str().try_into().unwrap())];
        leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let leaf = leaf.signed_by(&key, &issuer).unwrap().der().clone();
        let trust = TrustRoots::for_domain(&format!("{name}.mesh.local").parse().unwrap(), [root_certificate.clone()]);
        Identity::new(Leaf::new(vec![leaf], &key.serialize_der()).unwrap(), trust)
    })
}

impl Cluster {
    /// Starts the member of a new cluster. Each has an address of its own.
    fn start_new(name: &'static str, address: [u8; 4]) -> Self {
        let [identity, gateway_identity, control_identity] = identities(name);
        let mut cluster = Self {
            name,
            address: SocketAddr::new(IpAddr::from(address), 15050),
            key: FederationKey::generate_pkcs8().unwrap(),
            identity,
            gateway_identity,
            control_identity,
            advertise: vec![],
            is_learner: false,
            fleet: Fleet::default(),
            state_dir: tempfile::tempdir().unwrap(),
            running: None,
        };
        cluster.start();
        cluster
    }

    fn config(&self) -> Config {
        let common = json!({
            "mesh": "mesh.local", "cluster": self.name, "locality": { "region": "here", "zone": "here-a" },
            "name": "federation", "address": self.address.ip(), "state_dir": self.state_dir.path(),
        });
        let advertise = if self.advertise.is_empty() { &[self.address] } else { self.advertise.as_slice() };
        Config {
            common: serde_json::from_value(common).unwrap(),
            federation_key: self.state_dir.path().join("federation.key"),
            advertise: advertise.iter().map(ToString::to_string).collect(),
            learner: self.is_learner,
            fleet: self.fleet.clone(),
            timing: Timing { heartbeat_ms: 100, election_min_ms: 400, election_max_ms: 800 },
        }
    }

    fn start(&mut self) {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let member = runtime.block_on(async {
            let key = FederationKey::from_pkcs8(&self.key).unwrap();
            let drain = Drain::new();
            let member = Member::open(self.config(), self.identity.clone(), key, drain.clone()).await.unwrap();
            let tls = tls::server_config(&self.identity, AllowedPeers::Any, &[ALPN, grpc::ALPN], ClientAuth::Optional);
            let routes = tonic::service::Routes::new(MemberServer::new(Service(Arc::clone(&member))));
            let routes = routes.add_service(StandingServer::new(Service(Arc::clone(&member))));
            let routes = routes.add_service(AdmissionServer::new(Service(Arc::clone(&member))));
            tokio::spawn(follow_config(Arc::clone(&member)));
            tokio::spawn(grpc::serve(listen::tcp(self.address).unwrap(), tls, routes, drain));
            member
        });
        self.running = Some((runtime, member));
    }

    /// Ends the member as the end of its process would.
    fn kill(&mut self) {
        let (runtime, member) = self.running.take().unwrap();
        drop(member);
        runtime.shutdown_timeout(LIMIT);
    }

    /// Starts the member again so that others cannot dial it: nobody knows its port.
    fn dial_out_only(&mut self) {
        self.kill();
        self.address.set_port(0);
        self.start();
    }

    /// Ends the member and starts it without any state.
    fn lose_disk(&mut self) {
        self.kill();
        self.state_dir = tempfile::tempdir().unwrap();
        self.start();
    }

    /// Sends a request to the admin port.
    fn request(&self, method: &str, path: &str, body: Vec<u8>) -> (StatusCode, Vec<u8>) {
        let (runtime, member) = self.running.as_ref().unwrap();
        let routes = admin::routes(tokio::sync::watch::channel(Some(Arc::clone(member))).1);
        let request = Request::builder().method(method).uri(path).header("content-type", "application/json");
        runtime.block_on(async {
            let response = routes.oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
            let status = response.status();
            (status, body::to_bytes(response.into_body(), usize::MAX).await.unwrap().to_vec())
        })
    }

    fn post(&self, path: &str, body: &Value) -> Result<Value, String> {
        let (status, response) = self.request("POST", path, serde_json::to_vec(body).unwrap());
        if status.is_success() {
            return Ok(serde_json::from_slice(&response).unwrap());
        }
        Err(String::from_utf8(response).unwrap())
    }

    fn status(&self) -> Value {
        serde_json::from_slice(&self.request("GET", "/status", vec![]).1).unwrap()
    }

    /// Returns a field of a member's entry in the status.
    fn member(&self, cluster: &str, field: &str) -> Value {
        let status = self.status();
        let members = status["members"].as_array().unwrap();
        members.iter().find(|member| member["cluster"] == cluster).map_or(Value::Null, |member| member[field].clone())
    }

    fn join(&self, issuer: &Self) {
        let token = issuer.post("/tokens", &json!({ "cluster": self.name })).unwrap();
        self.post("/join", &json!({ "token": token["token"] })).unwrap();
    }
}

/// Waits until `probe` returns what is expected.
fn eventually<T: Debug>(description: &str, probe: impl Fn() -> T, expected: impl Fn(&T) -> bool) {
    let start = Instant::now();
    loop {
        let found = probe();
        if expected(&found) {
            return;
        }
        assert!(start.elapsed() < LIMIT, "not within {LIMIT:?}: {description}; last: {found:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn contains(text: &str) -> impl Fn(&Value) -> bool {
    move |value| value.as_str().is_some_and(|value| value.contains(text))
}

fn copy_files(from: &Path, to: &Path) {
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

#[test]
fn a_member_with_an_older_copy_of_its_files_writes_nothing_and_all_say_why() {
    let mut east = Cluster::start_new("us-east", [127, 0, 71, 1]);
    let west = Cluster::start_new("us-west", [127, 0, 71, 2]);
    east.post("/bootstrap", &json!({})).unwrap();
    west.join(&east);
    for file in ["log.redb", "state.redb", "member.json"] {
        let mode = std::fs::metadata(east.state_dir.path().join(file)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{file}");
    }
    east.kill();
    let copy = tempfile::tempdir().unwrap();
    copy_files(east.state_dir.path(), copy.path());

    east.start();
    eventually("us-east writes", || east.post("/tokens", &json!({ "cluster": "eu-west" })).is_ok(), |is_ok| *is_ok);
    // The index in the status of us-east may still be that from before the restart, which us-west has anyway.
    let tokens_of_west = || String::from_utf8(west.request("GET", "/tokens", vec![]).1).unwrap();
    eventually("us-west has it", tokens_of_west, |tokens| tokens.contains("eu-west"));
    assert_eq!(east.member("us-east", "excluded"), Value::Null, "a restart is no older copy");

    east.kill();
    copy_files(copy.path(), east.state_dir.path());
    east.start();
    let reason = "the Raft log of us-east is an older copy";
    eventually("us-east notices", || east.member("us-east", "excluded"), contains(reason));
    eventually("us-west knows", || west.member("us-east", "excluded"), contains(reason));
    let refusal = east.post("/tokens", &json!({ "cluster": "eu-west" })).unwrap_err();
    assert!(refusal.contains(reason), "{refusal}");
    assert_eq!((&east.status()["quorum"], &west.status()["quorum"]), (&json!(false), &json!(false)));
}

#[test]
fn a_token_of_an_earlier_mesh_at_the_same_address_is_refused_as_foreign() {
    let mut earlier = Cluster::start_new("us-east", [127, 25, 73, 1]);
    earlier.post("/bootstrap", &json!({})).unwrap();
    let token = earlier.post("/tokens", &json!({ "cluster": "office" })).unwrap();
    earlier.kill();
    let _east = Cluster::start_new("us-east", [127, 25, 73, 1]);
    let office = Cluster::start_new("office", [127, 25, 73, 2]);
    let refusal = office.post("/join", &json!({ "token": token["token"] })).unwrap_err();
    assert!(refusal.contains("the token is of another mesh"), "{refusal}");
}

#[test]
fn a_federation_whose_last_voter_lost_its_disk_is_restored_from_a_backup() {
    let mut east = Cluster::start_new("us-east", [127, 0, 72, 1]);
    let mut west = Cluster::start_new("us-west", [127, 0, 72, 2]);
    let mut south = Cluster::start_new("ap-south", [127, 0, 72, 3]);
    east.post("/bootstrap", &json!({})).unwrap();
    west.join(&east);
    south.join(&east);
    let (_, backup) = east.request("GET", "/backup", vec![]);
    // The backup does not know of this.
    south.kill();
    eventually(
        "it is ejected",
        || east.post("/eject", &json!({ "cluster": "ap-south" })),
        |ejected| ejected.as_ref().is_ok_and(|ejected| ejected["local"] == false),
    );
    eventually(
        "one member votes",
        || east.status()["voters"].clone(),
        |voters| voters.as_array().is_some_and(|voters| voters.len() == 1),
    );
    eventually("us-west knows", || west.member("ap-south", "ejected"), |ejected| *ejected == true);

    east.lose_disk();
    assert_eq!(east.request("POST", "/restore", backup[..backup.len() - 1].to_vec()).0, StatusCode::CONFLICT);
    let (status, restored) = east.request("POST", "/restore", backup.clone());
    assert_eq!(status, StatusCode::OK, "{}", String::from_utf8_lossy(&restored));
    let restored: Value = serde_json::from_slice(&restored).unwrap();
    assert_eq!(restored["waiting"], json!(["ap-south", "us-west"]));
    assert_eq!(east.request("POST", "/restore", backup).0, StatusCode::CONFLICT, "it belongs to a mesh now");

    // Nobody follows by itself, and the later ejection counts.
    let reason = "us-east has restored the federation from a backup, and us-west still belongs to the one before";
    eventually("us-east says so", || east.member("us-west", "excluded"), contains(reason));
    eventually("us-west says so", || west.member("us-east", "excluded"), contains(reason));
    eventually("it is ejected again", || east.member("ap-south", "ejected"), |ejected| *ejected == true);
    eventually("us-east has a quorum", || east.status()["quorum"].clone(), |quorum| *quorum == true);

    west.lose_disk();
    west.join(&east);
    eventually(
        "us-west replicates",
        || west.status(),
        |status| status["quorum"] == true && status["applied"] == east.status()["applied"],
    );
    assert_eq!((east.member("us-west", "excluded"), west.member("us-east", "excluded")), (Value::Null, Value::Null));
    assert_eq!(west.member("ap-south", "ejected"), true);
}

#[test]
fn a_token_that_another_member_revoked_admits_nobody() {
    let east = Cluster::start_new("us-east", [127, 0, 216, 1]);
    let west = Cluster::start_new("us-west", [127, 0, 216, 2]);
    let south = Cluster::start_new("ap-south", [127, 0, 216, 3]);
    east.post("/bootstrap", &json!({})).unwrap();
    west.join(&east);
    let token = east.post("/tokens", &json!({ "cluster": "ap-south" })).unwrap();
    let tokens: Value = serde_json::from_slice(&east.request("GET", "/tokens", vec![]).1).unwrap();
    assert_eq!([&tokens[0]["state"], &tokens[1]["state"]], ["open", "used"]);
    let revoke = |index: usize| west.post("/tokens/revoke", &json!({ "id": tokens[index]["id"], "by": "ana" }));
    eventually("us-west revokes it", || revoke(0), Result::is_ok);
    assert!(south.post("/join", &json!({ "token": token["token"] })).unwrap_err().contains("was revoked"));
    assert!(revoke(1).unwrap_err().contains("us-west has already joined"));

    let details = || east.running.as_ref().unwrap().1.details.borrow().clone();
    eventually("the details have it", details, |details| {
        details
            .changes
            .last()
            .is_some_and(|last| last.kind == "revoke" && last.by == "ana in us-west" && last.at_ms > 0)
            && details.peers.iter().all(|peer| peer.lag == Some(0) && peer.last_contact_ms > 0)
    });
}

#[test]
fn a_summary_is_relayed_between_members_without_a_session() {
    let east = Cluster::start_new("us-east", [127, 0, 217, 1]);
    east.post("/bootstrap", &json!({})).unwrap();
    let [west, south] = [("us-west", 2), ("ap-south", 3)].map(|(name, host)| {
        let mut cluster = Cluster::start_new(name, [127, 0, 217, host]);
        cluster.join(&east);
        // Nobody knows the new port, so the member has only the session that it opens to us-east.
        cluster.kill();
        cluster.address.set_port(0);
        cluster.start();
        cluster
    });
    let (_, sender) = west.running.as_ref().unwrap();
    let (runtime, receiver) = south.running.as_ref().unwrap();
    let mesh = "mesh.local".into();
    let cluster = "us-west".into();
    let content = vec![7; MAX_SUMMARY_SIZE].into();
    let mut summary = SignedSummary { mesh, cluster, version: 1, content, ..SignedSummary::default() };
    receiver.key.sign_summary(&mut summary);
    assert!(sender.accept_summary("us-west", summary.clone()).unwrap_err().contains("not signed"));
    sender.key.sign_summary(&mut summary);
    sender.accept_summary("us-west", summary.clone()).unwrap();
    let received =
        runtime.block_on(async { tokio::time::timeout(LIMIT, receiver.summaries.reader().next(|_| true)).await });
    assert_eq!(received.unwrap().unwrap().content, summary.content);
    assert_eq!(south.status()["sessions"], json!(["us-east"]));
}

#[test]
fn a_cluster_whose_clock_is_wrong_by_an_hour_is_told_so_when_it_joins() {
    use isthmus_wire::federation::{JoinRequest, member_client::MemberClient};
    let east = Cluster::start_new("us-east", [127, 0, 216, 9]);
    let config = tls::anonymous_client_config(TrustRoots::clone(&east.identity.trust()), AllowedPeers::Any, &[ALPN]);
    let now = isthmus_base::wall_clock::unix_ms() / 1000;
    for (clock, expected) in [(now + 3600, "min ahead of that of the token's issuer"), (now - 3600, "min behind")] {
        let join = async || {
            let mut request = tonic::Request::new(JoinRequest::default());
            request.metadata_mut().insert("isthmus-clock", clock.into());
            MemberClient::new(grpc::channel_with(config.clone(), east.address)).join(request).await.unwrap_err()
        };
        let runtime = &east.running.as_ref().unwrap().0;
        eventually("the clock is named", || runtime.block_on(join()), |status| status.message().contains(expected));
    }
}
