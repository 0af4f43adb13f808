//! The client side of the feed, against a control plane that the test simulates.

use crate::support;
use std::net::SocketAddr;

use crate::support::{Root, within_limit};
use isthmus_mesh::{
    feed::internal::further::{self, FurtherKind, Recipients},
    model::{Endpoints, Mesh, Resource, TrustBundles},
};
use isthmus_runtime::{
    drain::Drain,
    feed::{self, Hello, Registration, Report, Reporter, Role, Update, Updates},
    grpc,
    identity::Identity,
    listen,
    tls::{self, AllowedPeers, ClientAuth},
    trust::TrustRoots,
};
use isthmus_wire::{
    buckets,
    feed::{
        FeedRequest, FeedResponse, Resource as WireResource,
        feed_request::Request as ClientRequest,
        feed_server::{Feed, FeedServer},
    },
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming, service::Routes};

const CONTROL: &str = "spiffe://east.mesh/ns/isthmus-system/sa/control";
const PROXY: &str = "spiffe://east.mesh/ns/shop/sa/cart";

/// The server side of one stream.
struct Stream {
    requests: Streaming<FeedRequest>,
    responses: mpsc::Sender<Result<FeedResponse, Status>>,
}

impl Stream {
    /// Returns the next message other than a report of trust, which may come at any time.
    async fn receive(&mut self) -> ClientRequest {
        loop {
            match within_limit("a message of the client", self.requests.message())
                .await
                .unwrap()
                .unwrap()
                .request
                .unwrap()
            {
                ClientRequest::Report(Report { trust: Some(_), .. }) => {}
                request => return request,
            }
        }
    }
    async fn send(&self, nonce: u64, run: &str, upserts: Vec<WireResource>, removals: &[&str]) {
        self.answer(FeedResponse { nonce, run: run.into(), upserts, removals: texts(removals), ..synced_response() })
            .await;
    }
    /// Sends an update as a control plane that does not know the state of remote clusters yet.
    async fn send_partial(&self, nonce: u64, run: &str, upserts: Vec<WireResource>, removals: &[&str]) {
        let run = run.into();
        let removals = texts(removals);
        self.answer(FeedResponse { nonce, run, upserts, removals, partial: true, ..synced_response() }).await;
    }
    async fn answer(&self, response: FeedResponse) {
        self.responses.send(Ok(response)).await.unwrap();
    }
}

fn synced_response() -> FeedResponse {
    FeedResponse { synced: true, ..FeedResponse::default() }
}

fn texts(keys: &[&str]) -> Vec<String> {
    keys.iter().map(ToString::to_string).collect()
}

struct Control(mpsc::Sender<Stream>);

#[tonic::async_trait]
impl Feed for Control {
    type StreamStream = ReceiverStream<Result<FeedResponse, Status>>;
    async fn stream(&self, request: Request<Streaming<FeedRequest>>) -> Result<Response<Self::StreamStream>, Status> {
        let (responses, received) = mpsc::channel(8);
        let _ = self.0.send(Stream { requests: request.into_inner(), responses }).await;
        Ok(Response::new(ReceiverStream::new(received)))
    }
}

struct Setup {
    root: Root,
    dir: tempfile::TempDir,
    identity: Identity,
    address: SocketAddr,
    streams: mpsc::Receiver<Stream>,
    control: Drain,
}

impl Setup {
    fn new() -> Self {
        let root = Root::new();
        let (listener, address) = support::listener();
        let (control, streams) = serve(&root, listener);
        let identity = root.identity(PROXY);
        Self { identity, root, dir: tempfile::tempdir().unwrap(), address, streams, control }
    }
    fn subscribe(&self, drain: &Drain) -> (Updates, Reporter) {
        let hello = Hello { role: Role::Proxy, name: "cart-1".into(), node: String::new() };
        feed::subscribe(&self.identity, self.address, hello, self.dir.path().to_owned(), drain.clone())
    }
    async fn stream(&mut self) -> Stream {
        within_limit("a stream", self.streams.recv()).await.unwrap()
    }
}

fn serve(root: &Root, listener: tokio::net::TcpListener) -> (Drain, mpsc::Receiver<Stream>) {
    let (streams, received) = mpsc::channel(8);
    let drain = Drain::new();
    let tls = tls::server_config(&root.identity(CONTROL), AllowedPeers::Any, &[grpc::ALPN], ClientAuth::Optional);
    tokio::spawn(grpc::serve(listener, tls, Routes::new(FeedServer::new(Control(streams))), drain.clone()));
    (drain, received)
}

fn mesh(member: u16) -> Resource {
    let federation_member = Some(SocketAddr::from(([127, 0, 0, 1], member)));
    let domain = "mesh".parse().unwrap();
    let cluster = "east".parse().unwrap();
    Resource::Mesh(Mesh { domain, cluster, gateways: vec![], federation_member })
}

fn wire(version: u64, resource: &Resource) -> WireResource {
    WireResource { key: resource.key(), version, body: serde_json::to_vec(resource).unwrap().into() }
}

/// Returns key, version and content of each resource.
fn contents(update: &Update) -> Vec<(&str, u64, &Resource)> {
    update.upserts.iter().map(|upsert| (&*upsert.key, upsert.version, &upsert.resource)).collect()
}

async fn next(updates: &mut Updates) -> Update {
    within_limit("an update", updates.next()).await.unwrap()
}

async fn hello(stream: &mut Stream) -> isthmus_wire::feed::Hello {
    match stream.receive().await {
        ClientRequest::Hello(hello) => hello,
        other => panic!("the first message is not a hello: {other:?}"),
    }
}

#[tokio::test]
async fn accepted_resources_are_acknowledged_stored_and_delivered_first_after_a_restart() {
    let mut setup = Setup::new();
    let drain = Drain::new();
    let (mut updates, reporter) = setup.subscribe(&drain);
    let mut stream = setup.stream().await;
    assert!(hello(&mut stream).await.versions.is_empty());
    let mut connected = reporter.connected();
    within_limit("the connection", connected.wait_for(|connected| *connected)).await.unwrap();

    stream.send(1, "run-1", vec![wire(3, &mesh(1))], &[]).await;
    let update = next(&mut updates).await;
    assert!(update.synced && !update.from_disk);
    assert_eq!(contents(&update), [("mesh", 3, &mesh(1))]);
    update.ack.accept();
    assert!(matches!(stream.receive().await, ClientRequest::Ack(ack) if ack.nonce == 1));

    let file = setup.dir.path().join("feed.json");
    within_limit("the write", async {
        while !file.exists() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    drain.trigger().close("test");
    assert!(within_limit("the end", updates.next()).await.is_none());

    let (mut updates, _reporter) = setup.subscribe(&Drain::new());
    let cached = next(&mut updates).await;
    assert!(cached.from_disk && cached.complete && !cached.synced);
    assert_eq!(contents(&cached), [("mesh", 3, &mesh(1))]);
    cached.ack.accept();
    let second_hello = hello(&mut setup.stream().await).await;
    assert_eq!((second_hello.run.as_str(), second_hello.versions["mesh"]), ("run-1", 3));
}

/// A kind that only this test knows.
#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct Greeting {
    text: String,
}

impl FurtherKind for Greeting {
    const NAME: &'static str = "greeting";
    const RECIPIENTS: Recipients = Recipients::Proxies;
    const NEEDS_FEDERATION: bool = false;
}

#[tokio::test]
async fn a_further_kind_is_handed_out_by_its_type_and_outlasts_an_invalid_version_and_a_restart() {
    let mut setup = Setup::new();
    let drain = Drain::new();
    let (mut updates, _reporter) = setup.subscribe(&drain);
    let mut stream = setup.stream().await;
    hello(&mut stream).await;
    let greeting = Greeting { text: "hello".into() };
    let (key, json) = further::encode(&greeting).unwrap();
    let valid = WireResource { key: key.clone(), version: 5, body: json.into() };
    let invalid = WireResource { key: key.clone(), version: 6, body: b"{".to_vec().into() };
    for (resource, is_valid) in [(valid, true), (invalid, false)] {
        stream.send(1, "run", vec![wire(3, &mesh(1)), resource], &[]).await;
        let update = next(&mut updates).await;
        assert_eq!(contents(&update), [("mesh", 3, &mesh(1))]);
        assert_eq!(updates.further().get::<Greeting>(None).as_ref(), Some(&greeting));
        update.ack.accept();
        assert_eq!(matches!(stream.receive().await, ClientRequest::Ack(_)), is_valid);
    }
    let file = setup.dir.path().join("feed.json");
    within_limit("the write", async {
        while !file.exists() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    drain.trigger().close("test");

    let (mut updates, _reporter) = setup.subscribe(&Drain::new());
    next(&mut updates).await.ack.accept();
    assert_eq!(updates.further().get(None), Some(greeting));
    let mut stream = setup.stream().await;
    assert_eq!(hello(&mut stream).await.scoped_versions[&key], 5);
    stream.send(1, "run", vec![], &[&key]).await;
    assert!(next(&mut updates).await.removals.is_empty());
    assert_eq!(updates.further().get::<Greeting>(None), None);
}

#[tokio::test]
async fn invalid_and_refused_resources_are_reported_and_their_last_valid_version_stays() {
    let mut setup = Setup::new();
    let (mut updates, _reporter) = setup.subscribe(&Drain::new());
    let mut stream = setup.stream().await;
    hello(&mut stream).await;
    stream.send(1, "run", vec![wire(1, &mesh(1))], &[]).await;
    next(&mut updates).await.ack.accept();
    assert!(matches!(stream.receive().await, ClientRequest::Ack(_)));

    let invalid = |key: &str, body: &[u8]| WireResource { key: key.into(), version: 2, body: body.to_vec().into() };
    let resources = vec![
        invalid("service/a/b", b"{\"kind\":\"hologram\"}"),
        invalid("endpoints/a/b", &[0xff; 100]),
        WireResource { key: "trust".into(), ..wire(2, &mesh(9)) },
        wire(2, &mesh(2)),
    ];
    stream.send(2, "run", resources, &[]).await;
    let update = next(&mut updates).await;
    assert_eq!(update.upserts.len(), 1, "only valid resources are delivered");
    update.ack.refuse(vec![("mesh".into(), "no such member".into())]);
    let ClientRequest::Nack(nack) = stream.receive().await else { panic!("the client does not report the refusal") };
    let refused: Vec<_> = nack.refusals.iter().map(|refusal| refusal.key.as_str()).collect();
    assert_eq!((nack.nonce, refused), (2, vec!["service/a/b", "endpoints/a/b", "trust", "mesh"]));
    assert!(nack.refusals[0].reason.contains("hologram"), "{:?}", nack.refusals[0]);

    // The stream breaks. The next hello has the last valid version.
    drop(stream);
    let mut stream = setup.stream().await;
    assert_eq!(hello(&mut stream).await.versions["mesh"], 1);
}

#[tokio::test]
async fn new_roots_take_effect_and_an_empty_list_removes_none() {
    let mut setup = Setup::new();
    let (mut updates, _reporter) = setup.subscribe(&Drain::new());
    let mut stream = setup.stream().await;
    hello(&mut stream).await;
    let west = Root::new().trust("west.mesh");
    stream.send(1, "run", vec![wire(1, &Resource::TrustBundles(west.to_model()))], &[]).await;
    next(&mut updates).await.ack.accept();
    let domains = |identity: &Identity| identity.trust().domains().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(domains(&setup.identity), ["east.mesh", "west.mesh"], "the local roots stay");
    assert!(matches!(stream.receive().await, ClientRequest::Ack(_)));

    stream.send(2, "run", vec![wire(2, &Resource::TrustBundles(TrustBundles::default()))], &["trust"]).await;
    let update = next(&mut updates).await;
    assert!(update.upserts.is_empty() && update.removals.is_empty());
    update.ack.accept();
    assert!(matches!(stream.receive().await, ClientRequest::Nack(nack) if nack.refusals[0].key == "trust"));
    assert_eq!(domains(&setup.identity), ["east.mesh", "west.mesh"]);
    assert!(!TrustRoots::from_model(&west.to_model()).roots(&"west.mesh".parse().unwrap()).is_empty());
}

#[tokio::test]
async fn a_registration_is_sent_again_to_a_restarted_control() {
    let mut setup = Setup::new();
    let (mut updates, reporter) = setup.subscribe(&Drain::new());
    let registration = Registration { workload: "cart-1".into(), state: "ready".into(), ..Registration::default() };
    reporter.register(registration.clone());
    for run in 1..=2 {
        let mut stream = setup.stream().await;
        hello(&mut stream).await;
        assert!(
            matches!(stream.receive().await, ClientRequest::Registration(received) if received == registration),
            "run {run}"
        );
        let mut connected = reporter.connected();
        within_limit("the connection", connected.wait_for(|connected| *connected)).await.unwrap();
        reporter.report(Report { heartbeats: vec![b"heartbeat".to_vec()], ..Report::default() });
        assert!(matches!(stream.receive().await, ClientRequest::Report(report) if report.heartbeats.len() == 1));
        stream.send(1, &format!("run-{run}"), vec![wire(1, &mesh(run))], &[]).await;
        next(&mut updates).await.ack.accept();
        assert!(matches!(stream.receive().await, ClientRequest::Ack(_)));
        setup.control.trigger().close("test");
        drop(stream);
        // The port is free once the server has ended.
        let listener = within_limit("the port to be free", async {
            loop {
                match listen::tcp(setup.address) {
                    Ok(listener) => break listener,
                    Err(_) => tokio::task::yield_now().await,
                }
            }
        })
        .await;
        (setup.control, setup.streams) = serve(&setup.root, listener);
    }
}

#[tokio::test]
async fn the_last_registration_arrives_and_the_stream_stays_open_when_nothing_reports_any_more() {
    let mut setup = Setup::new();
    let (mut updates, reporter) = setup.subscribe(&Drain::new());
    let mut stream = setup.stream().await;
    hello(&mut stream).await;
    let registration = Registration { workload: "cart-1".into(), state: "draining".into(), ..Registration::default() };
    reporter.register(registration.clone());
    drop(reporter);
    assert!(matches!(stream.receive().await, ClientRequest::Registration(received) if received == registration));
    stream.send(1, "run", vec![wire(1, &mesh(1))], &[]).await;
    next(&mut updates).await.ack.accept();
    assert!(matches!(stream.receive().await, ClientRequest::Ack(_)));
}

#[tokio::test]
async fn a_partial_update_removes_nothing_of_remote_clusters() {
    let mut setup = Setup::new();
    let (mut updates, _reporter) = setup.subscribe(&Drain::new());
    let mut stream = setup.stream().await;
    hello(&mut stream).await;
    let east = Root::new().trust("east.mesh");
    let west = Root::new().trust("west.mesh");
    let imported: Resource = Resource::Endpoints(Endpoints {
        service: "shop/stock".parse().unwrap(),
        local: vec![],
        remote: [("west".parse().unwrap(), vec![])].into(),
    });
    let upserts = vec![wire(1, &Resource::TrustBundles(west.to_model())), wire(1, &imported), wire(1, &mesh(1))];
    stream.send(1, "run-1", upserts, &[]).await;
    next(&mut updates).await.ack.accept();
    assert!(matches!(stream.receive().await, ClientRequest::Ack(_)));

    let upserts = vec![wire(7, &Resource::TrustBundles(east.to_model())), wire(7, &mesh(2))];
    stream.send_partial(1, "run-2", upserts, &["endpoints/shop/stock", "node/n1"]).await;
    let update = next(&mut updates).await;
    assert_eq!(update.removals, ["node/n1"]);
    assert!(
        update.upserts.iter().any(|upsert| upsert.resource == mesh(2)),
        "resources of the local cluster are updated"
    );
    assert!(update.upserts.iter().any(|upsert| upsert.resource == imported));
    update.ack.accept();
    let known: Vec<_> = setup.identity.trust().domains().map(ToString::to_string).collect();
    assert_eq!(known, ["east.mesh", "west.mesh"]);

    // Resources that were merged from the cache have version 0, so control sends them again as within_limit as it has them.
    assert!(matches!(stream.receive().await, ClientRequest::Ack(_)));
    drop(stream);
    let second_hello = hello(&mut setup.stream().await).await;
    assert_eq!(
        (second_hello.run.as_str(), second_hello.versions["trust"], second_hello.versions["endpoints/shop/stock"]),
        ("run-2", 0, 0)
    );
}

/// A control of this release says what is in a bucket. One of an older release, after a downgrade, needs all versions.
#[tokio::test]
async fn a_client_says_what_it_has_by_digests_and_to_an_older_control_by_versions() {
    let mut setup = Setup::new();
    let (mut updates, _reporter) = setup.subscribe(&Drain::new());
    let mut stream = setup.stream().await;
    assert!(hello(&mut stream).await.replaces_buckets);
    let cart = Resource::Endpoints(Endpoints {
        service: "shop/cart".parse().unwrap(),
        local: vec![],
        remote: Default::default(),
    });
    let run = buckets::CONTENT_RUN;
    stream.send(1, run, vec![wire(5, &mesh(1)), wire(6, &cart)], &[]).await;
    next(&mut updates).await.ack.accept();
    assert!(matches!(stream.receive().await, ClientRequest::Ack(_)));
    drop(stream);

    let mut stream = setup.stream().await;
    let second_hello = hello(&mut stream).await;
    assert_eq!((second_hello.run.as_str(), second_hello.versions.len()), (run, 0));
    assert_eq!(second_hello.digests, buckets::digests([("mesh", 5), ("endpoints/shop/cart", 6)]));
    let complete = vec![u32::try_from(buckets::bucket_of("endpoints/shop/cart").unwrap()).unwrap()];
    stream.answer(FeedResponse { nonce: 1, run: run.into(), complete, ..synced_response() }).await;
    let update = next(&mut updates).await;
    assert_eq!(update.removals, ["endpoints/shop/cart"], "the bucket is empty now");
    update.ack.accept();
    assert!(matches!(stream.receive().await, ClientRequest::Ack(_)));

    stream.send(2, "run of an older control", vec![wire(1, &mesh(2))], &[]).await;
    let mut stream = setup.stream().await;
    let third_hello = hello(&mut stream).await;
    assert!(third_hello.digests.is_empty() && third_hello.versions["mesh"] == 5);
    stream.send(1, "run of an older control", vec![wire(1, &mesh(2))], &[]).await;
    next(&mut updates).await.ack.accept();
    assert!(matches!(stream.receive().await, ClientRequest::Ack(_)));
    drop(stream);
    assert_eq!(hello(&mut setup.stream().await).await.versions["mesh"], 1);
}
