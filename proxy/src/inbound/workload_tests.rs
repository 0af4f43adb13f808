//! Calls from one sidecar to a port of another pod that no service lists. The test stands in for the feed.

use isthmus_ca::Ca;
use isthmus_mesh::model::{
    CapturedPorts, Resource, Workload,
    security::{MtlsMode, PeerPolicy, Security},
};
use isthmus_runtime::{
    drain::Drain,
    identity::Identity,
    tls::{AllowedPeers, ClientAuth},
};
use serde_json::{from_value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
    task::LocalSet,
};

use super::*;
use crate::{
    config::{Settings, labels::Labels},
    routing::forward::connect_by_address,
    snapshot::{
        Builder,
        tests::{common, upsert},
    },
    telemetry::{Metrics, PeerLabels, outputs::Outputs},
    upstream::{connect::Connector, dial::Dial},
    worker::Shared,
};

/// A port that the server does not capture, though its clients are told so.
const EXCLUDED: u16 = 9;

fn ca(cluster: &str) -> Ca {
    let directory = tempfile::tempdir().unwrap();
    Ca::open_or_create(&directory.path().join("ca"), &common().mesh, &cluster.parse().unwrap(), Default::default())
        .unwrap()
}

/// Returns a sidecar with an identity of the first authority, which trusts all of them. Its namespace is STRICT.
fn sidecar(account: &str, authorities: &[&Ca]) -> Rc<Worker> {
    let config = json!({"common": common(), "control": "c:1", "namespace": "shop", "service_account": account,
        "application": "127.0.0.1", "access_log": {"format": "off"}, "capture": "REDIRECT",
        "captured_ports": {"allExcept": [EXCLUDED]}});
    let config: Settings = from_value(config).unwrap();
    let own = authorities[0];
    let leaf = own.issue_local(&SpiffeId::new(own.trust_domain().clone(), "shop", account).unwrap()).unwrap();
    let mut roots = own.trust_roots();
    authorities.iter().for_each(|ca| roots.replace(ca.trust_domain(), ca.roots()));
    let connector = Connector::new(Identity::new(leaf, roots), &Metadata::default());
    let labels = Labels::of(&config);
    let (outputs, _) = Outputs::new(&config, &labels, &Default::default()).unwrap();
    let shared = Shared::new(
        config,
        labels,
        connector,
        PeerLabels::new(Metadata::default(), None),
        outputs,
        Default::default(),
        Drain::new(),
    );
    let peers = vec![PeerPolicy { mode: Some(MtlsMode::Strict), ..Default::default() }];
    let security = Security { namespace: Some("shop".into()), peers, ..Default::default() };
    shared.policies.stage(&[upsert(Resource::Security(security.into()))], &[]);
    shared.policies.publish(&shared.config, &shared.jwt_keys);
    shared.configured.send_replace(true);
    Worker::new(0, shared, Metrics::new(&Default::default(), None).unwrap())
}

/// Opens a stream from the client to a port of the server's application.
async fn call(client: &Worker, server: &Rc<Worker>, port: u16) -> Box<dyn Transport> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let identity = server.shared.connector.identity();
    let workload = Workload {
        id: "db-0.shop".parse().unwrap(),
        address: listener.local_addr().unwrap(),
        identity: identity.spiffe(),
        ports: CapturedPorts::AllExcept([].into()),
        mtls_at_ports: false,
        second_address: None,
        port_mappings: [].into(),
    };
    let snapshot = Builder::new(common(), 1).apply(vec![upsert(Resource::Workload(workload.into()))], &[], true);
    client.shared.publish(Arc::new(snapshot));
    let alpn = InnerProtocol::all_alpn();
    let acceptor = TlsAcceptor::from(tls::server_config(identity, AllowedPeers::Any, &alpn, ClientAuth::Required));
    let server = Rc::clone(server);
    isthmus_http::task::spawn(async move {
        serve(server, acceptor, Slots::new(1), listener.accept().await.unwrap().0).await
    });
    let (stream, peer) =
        connect_by_address(client, Dial::external(([127, 0, 0, 1], port).into()), InnerProtocol::Tcp).await.unwrap();
    assert_eq!(peer.identity(), Some(&identity.spiffe()));
    stream
}

async fn run(test: impl Future<Output = ()>) {
    tokio::time::timeout(Duration::from_secs(60), LocalSet::new().run_until(test)).await.unwrap();
}

#[tokio::test]
async fn a_port_of_no_service_gets_the_callers_identity_and_may_speak_first() {
    run(async {
        let ca = ca("local");
        let [client, server] = ["cart", "db"].map(|account| sidecar(account, &[&ca]));
        let application = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = application.local_addr().unwrap().port();

        let mut stream = call(&client, &server, port).await;
        let greeting = async { application.accept().await.unwrap().0.write_all(b"+").await.unwrap() };
        assert_eq!(tokio::join!(stream.read_u8(), greeting).0.unwrap(), b'+');

        let mut stream = call(&client, &server, port).await;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: db-0\r\n\r\n").await.unwrap();
        stream.flush().await.unwrap();
        // The sidecar may first open a connection for a server that speaks first, and close it unused.
        'requests: loop {
            let mut lines = BufReader::new(application.accept().await.unwrap().0).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                assert!(!line.is_empty(), "the request names no caller");
                if line.ends_with("URI=spiffe://local.mesh.test/ns/shop/sa/cart") {
                    break 'requests;
                }
            }
        }
    })
    .await;
}

#[tokio::test]
async fn an_excluded_port_and_a_client_of_another_cluster_are_refused() {
    run(async {
        let [local, other] = ["local", "other"].map(ca);
        let server = sidecar("db", &[&local, &other]);
        let application = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (client, port, reason) in [
            (sidecar("cart", &[&local]), EXCLUDED, "not_offered"),
            (sidecar("cart", &[&other, &local]), application.local_addr().unwrap().port(), "unnamed"),
        ] {
            call(&client, &server, port).await.read_u8().await.unwrap_err();
            let refused = server.telemetry.borrow().metrics.refused.with_label_values(&["inbound", reason]);
            assert_eq!(refused.get(), 1);
        }
        application.into_std().unwrap().accept().unwrap_err();
    })
    .await;
}
