//! Plaintext connections while the mode of their port changes. The test stands in for traffic capture and for the feed.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_ca::Ca;
use isthmus_mesh::{
    model::{
        DirectResponse, Fence, Fences, Resource,
        filter::{Action, Direction, Filter, Filters, Level},
        security::{MtlsMode, PeerPolicy, Security},
    },
    statement::single_active::{Phase, Record},
};
use isthmus_runtime::{drain::Drain, identity::Identity};
use serde_json::{from_value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    task::LocalSet,
};

use super::*;
use crate::{
    config::{Settings, labels::Labels},
    security,
    snapshot::tests::{common, upsert},
    telemetry::{Metrics, PeerLabels, outputs::Outputs},
    upstream::connect::Connector,
    worker::Shared,
};

pub(crate) fn worker() -> Rc<Worker> {
    let config = json!({"common": common(), "control": "c:1", "namespace": "shop", "service_account": "cart",
        "application": "127.0.0.1", "access_log": {"format": "off"}});
    let (config, directory): (Settings, _) = (from_value(config).unwrap(), tempfile::tempdir().unwrap());
    let ca = Ca::open_or_create(&directory.path().join("ca"), &common().mesh, &common().cluster, Default::default())
        .unwrap();
    let leaf = ca.issue_local(&SpiffeId::new(ca.trust_domain().clone(), "shop", "cart").unwrap()).unwrap();
    let connector = Connector::new(Identity::new(leaf, ca.trust_roots()), &Metadata::default());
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
    Worker::new(0, shared, Metrics::new(&Default::default(), None).unwrap())
}

/// Completes the feed with a PeerAuthentication that is STRICT for the workloads with these labels.
fn require_mtls(shared: &Arc<Shared>, labels: &[(String, String)]) {
    let peer =
        PeerPolicy { labels: labels.iter().cloned().collect(), mode: Some(MtlsMode::Strict), ..Default::default() };
    let security = Security { namespace: Some("shop".into()), peers: vec![peer], ..Default::default() };
    shared.policies.stage(&[upsert(Resource::Security(security.into()))], &[]);
    shared.policies.publish(&shared.config, &shared.jwt_keys);
    shared.configured.send_replace(true);
}

/// Returns a client that has sent these bytes, and the application that they are for.
async fn call(worker: &Rc<Worker>, bytes: &str) -> (TcpStream, TcpListener) {
    let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (sidecar, application) = (bind().await, bind().await);
    let mut client = TcpStream::connect(sidecar.local_addr().unwrap()).await.unwrap();
    client.write_all(bytes.as_bytes()).await.unwrap();
    let (captured, to) = (sidecar.accept().await.unwrap().0, application.local_addr().unwrap());
    isthmus_http::task::spawn(serve_application_port(
        Rc::clone(worker),
        Slots::new(1),
        captured,
        to,
        Duration::from_secs(60),
    ));
    (client, application)
}

async fn run(test: impl AsyncFnOnce(Rc<Worker>)) {
    let (tasks, worker) = (LocalSet::new(), worker());
    tasks.spawn_local(security::review_on_changes(Rc::clone(&worker)));
    tokio::time::timeout(Duration::from_secs(60), tasks.run_until(test(worker))).await.unwrap();
}

#[tokio::test]
async fn nothing_is_served_before_the_policies_are_known() {
    run(async |worker| {
        let (mut client, application) = call(&worker, "hello\n").await;
        tokio::task::yield_now().await;
        require_mtls(&worker.shared, &[]);
        client.read_u8().await.unwrap_err();
        application.into_std().unwrap().accept().unwrap_err();
        assert_eq!(worker.telemetry.borrow().metrics.refused.with_label_values(&["inbound", "plaintext"]).get(), 1);
    })
    .await;
}

#[tokio::test]
async fn open_connections_end_when_a_new_label_makes_the_port_strict() {
    run(async |worker| {
        let (shared, labels) = (&worker.shared, [("mtls".into(), "strict".into())]);
        require_mtls(shared, &labels);
        let mut open = vec![];
        for bytes in ["hello\n", "GET / HTTP/1.1\r\nHost: a\r\n\r\n"] {
            let (mut client, application) = call(&worker, bytes).await;
            let (mut server, _) = application.accept().await.unwrap();
            server.read_u8().await.unwrap();
            server.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
            client.read_u8().await.unwrap();
            open.push((client, server));
        }
        shared.set_labels(labels.into());
        for (mut client, _server) in open {
            let _ = client.read_to_end(&mut vec![]).await;
        }
        assert_eq!(worker.telemetry.borrow().metrics.terminated.with_label_values(&["plaintext"]).get(), 2);
    })
    .await;
}

#[tokio::test]
async fn filters_follow_the_labels_on_an_open_connection() {
    run(async |worker| {
        const REQUEST: &str = "HEAD / HTTP/1.1\r\nHost: a\r\n\r\n";
        let shared = &worker.shared;
        let labels = |stage: &str| BTreeMap::from([("stage".to_owned(), stage.to_owned())]);
        let answering = |stage: &str, status| Filter {
            origin: stage.into(),
            labels: labels(stage),
            directions: vec![Direction::Inbound],
            level: Level::Listener,
            conditions: vec![],
            action: Action::Respond(DirectResponse { status, body: vec![] }),
            is_fallback: false,
        };
        let filters = Filters::new(None, vec![answering("open", 200), answering("closed", 403)]);
        shared.filters.update(&shared.config, false, &[upsert(Resource::Filters(filters))], &[]);
        require_mtls(shared, &[("mtls".into(), "strict".into())]);
        let (mut client, _application) = call(&worker, "").await;
        for (stage, expected) in [("open", "HTTP/1.1 200"), ("closed", "HTTP/1.1 403"), ("open", "HTTP/1.1 200")] {
            shared.set_labels(labels(stage));
            client.write_all(REQUEST.as_bytes()).await.unwrap();
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(client.read_u8().await.unwrap().into());
            }
            assert!(head.starts_with(expected), "{stage}: {head}");
        }

        let changes = shared.filters.changes();
        shared.set_labels(labels("open").into_iter().chain([("other".into(), "label".into())]).collect());
        assert!(!changes.has_changed().unwrap(), "scripts keep their state while the same filters are selected");
    })
    .await;
}

/// Makes a cluster the active cluster of a service that leads to these applications.
fn activate(worker: &Worker, cluster: &str, applications: &[&TcpListener]) {
    follow(worker, Record::initial(cluster.parse().unwrap()), applications);
}

fn follow(worker: &Worker, record: Record, applications: &[&TcpListener]) {
    let ports = applications.iter().map(|application| application.local_addr().unwrap().port()).collect();
    let fence = Fence {
        record,
        round: 0,
        servers: ["db-0".to_owned()].into(),
        granted: [].into(),
        ports: [("db-0".to_owned(), ports)].into(),
    };
    let fences = Fences { services: [("shop/db".parse().unwrap(), fence)].into() };
    worker.shared.gates.stage(&[upsert(Resource::Fences(fences))], &[]);
    worker.shared.gates.publish(&"east".parse().unwrap(), "db-0", true);
}

#[tokio::test]
async fn a_standby_ends_and_refuses_plaintext_connections_only_at_the_ports_of_its_service() {
    run(async |worker| {
        require_mtls(&worker.shared, &[("mtls".into(), "strict".into())]);
        let (mut writer, application) = call(&worker, "hello\n").await;
        activate(&worker, "east", &[&application]);
        let (mut server, _) = application.accept().await.unwrap();
        server.read_u8().await.unwrap();
        // The pod has left the service, as a demoted primary does.
        activate(&worker, "west", &[]);
        assert!(!worker.shared.gates.reports()[0].is_closed);
        writer.read_u8().await.unwrap_err();
        assert!(worker.shared.gates.reports()[0].is_closed);

        let (mut writer, application) = call(&worker, "hello\n").await;
        activate(&worker, "west", &[&application]);
        writer.read_u8().await.unwrap_err();
        application.into_std().unwrap().accept().unwrap_err();
        let (_manager, other_port) = call(&worker, "hello\n").await;
        assert_eq!(other_port.accept().await.unwrap().0.read_u8().await.unwrap(), b'h');
    })
    .await;
}

#[tokio::test]
async fn a_planned_switchover_lets_an_open_request_finish_and_refuses_the_next_as_undelivered() {
    run(async |worker| {
        const REQUEST: &str = "POST / HTTP/1.1\r\nHost: a\r\ncontent-length: 0\r\n\r\n";
        require_mtls(&worker.shared, &[("mtls".into(), "strict".into())]);
        let (mut client, application) = call(&worker, REQUEST).await;
        activate(&worker, "east", &[&application]);
        let (mut server, _) = application.accept().await.unwrap();
        server.read_u8().await.unwrap();
        server.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        let phase = Phase::Closing { to: "west".parse().unwrap() };
        follow(&worker, Record { phase, ..Record::initial("east".parse().unwrap()) }, &[&application]);
        assert!(!worker.shared.gates.reports()[0].is_closed);
        client.write_all(REQUEST.as_bytes()).await.unwrap();
        let mut responses = String::new();
        client.read_to_string(&mut responses).await.unwrap();
        assert!(
            responses.starts_with("HTTP/1.1 204") && responses.contains("its cluster is not active"),
            "{responses}"
        );
    })
    .await;
}
