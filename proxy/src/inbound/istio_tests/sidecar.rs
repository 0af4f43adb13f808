//! The sidecar of `shop/db` beside a fake Istio, with applications and clients.

use std::{
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::Arc,
};

use bytes::Bytes;
use isthmus_ca::Ca;
use isthmus_http::{
    Body, Exchange, Headers, Method, Refusal, Request, RequestHead, Response, Service, StatusCode, Transport, Version,
    http1, http2,
};
use isthmus_mesh::{
    model::{
        Resource,
        istio::{Account, Pod, Proxy},
        security::{
            MtlsMode, PeerPolicy, Security, Target, Targeted,
            authorization::{Action, Attribute, AuthorizationPolicy, Condition, Rule},
        },
    },
    name::SpiffeId,
};
use isthmus_runtime::{admin::Certificates, drain::Drain, identity::Identity, slots::Slots};
use isthmus_wire::tunnel::Metadata;
use prometheus::Registry;
use serde_json::{from_value, json};
use tempfile::TempDir;
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
};

use super::authority::{Authority, TOKEN};
use crate::{
    config::{Ingress, Settings, labels::Labels},
    inbound::serve_application_port,
    protocol::http_server::serve_http,
    security::review_on_changes,
    snapshot::{
        Builder,
        tests::{common, upsert},
    },
    tasks::control_client::Follower,
    telemetry::{Metrics, PeerLabels, outputs::Outputs},
    upstream::connect::Connector,
    worker::{Shared, Worker},
};

pub(super) struct Sidecar {
    pub(super) worker: Rc<Worker>,
    pub(super) certificates: Certificates,
    registry: Registry,
    directory: TempDir,
}

impl Sidecar {
    /// Starts it with these resources, and waits for its certificate.
    pub(super) async fn start(istio: &Authority, resources: Vec<Resource>) -> Self {
        let sidecar = Self::without_certificate(istio, resources).await;
        sidecar.worker.shared.istio.until_ready().await;
        sidecar
    }

    pub(super) async fn without_certificate(istio: &Authority, resources: Vec<Resource>) -> Self {
        Self::in_role(istio, resources, None).await
    }

    pub(super) async fn in_role(istio: &Authority, mut resources: Vec<Resource>, ingress: Option<Ingress>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let token = directory.path().join("token");
        std::fs::write(&token, TOKEN).unwrap();
        let config = json!({"common": common(), "control": "c:1", "namespace": "shop", "service_account": "db",
            "application": "127.0.0.1", "access_log": {"format": "off"}, "capture": "REDIRECT", "istio_token": token});
        let config = Settings { ingress, ..from_value(config).unwrap() };
        let ca =
            Ca::open_or_create(&directory.path().join("ca"), &common().mesh, &common().cluster, Default::default());
        let ca = ca.unwrap();
        let leaf = ca.issue_local(&SpiffeId::new(ca.trust_domain().clone(), "shop", "db").unwrap()).unwrap();
        let connector = Connector::new(Identity::new(leaf, ca.trust_roots()), &Metadata::default());
        let registry = Registry::new();
        let labels = Labels::of(&config);
        let (outputs, _) = Outputs::new(&config, &labels, &registry).unwrap();
        let shared =
            Shared::new(config, labels, connector, PeerLabels::default(), outputs, Arc::default(), Drain::new());
        let worker = Worker::new(0, Arc::clone(&shared), Metrics::new(&registry, None).unwrap());
        let sidecar = Self { worker, certificates: Certificates::default(), registry, directory };
        resources.push(Resource::IstioSettings(Box::new(istio.settings())));
        sidecar.apply(resources, &[]).await;
        isthmus_http::task::spawn(shared.renew_istio_certificate(sidecar.certificates.clone()));
        isthmus_http::task::spawn(review_on_changes(Rc::clone(&sidecar.worker)));
        sidecar
    }

    /// Puts an update in force. The snapshot has only the resources of this update.
    pub(super) async fn apply(&self, resources: Vec<Resource>, removals: &[String]) {
        let follower = Follower { shared: Arc::clone(&self.worker.shared), dump: Arc::default() };
        let upserts: Vec<_> = resources.into_iter().map(upsert).collect();
        follower.stage(&upserts, removals);
        follower.complete(Builder::new(common(), 1).apply(upserts, &[], true)).await;
    }

    pub(super) fn set_token(&self, token: &str) {
        std::fs::write(self.directory.path().join("token"), token).unwrap();
    }

    /// Returns an address whose connections arrive as if traffic capture had redirected them from `to`.
    pub(super) async fn capture(&self, to: SocketAddr) -> SocketAddr {
        let worker = Rc::clone(&self.worker);
        let timeout = std::time::Duration::from_millis(300);
        listen(move |stream| serve_application_port(Rc::clone(&worker), Slots::new(8), stream, to, timeout)).await
    }

    /// Returns the sum of a counter over the series that have all these values among their labels.
    pub(super) fn count(&self, name: &str, values: &[&str]) -> u64 {
        let text = prometheus::TextEncoder::new().encode_to_string(&self.registry.gather()).unwrap();
        let lines = text.lines().filter(|line| line.starts_with(name) && values.iter().all(|one| line.contains(one)));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }
}

/// Serves each connection to a new port of loopback.
pub(super) async fn listen<F: Future<Output = ()> + 'static>(serve: impl Fn(TcpStream) -> F + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    isthmus_http::task::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            isthmus_http::task::spawn(serve(stream));
        }
    });
    address
}

/// Starts an application that greets with `+`, and then sends back what it gets until the client has ended.
pub(super) async fn tcp_application() -> SocketAddr {
    listen(|mut stream| async move {
        let (mut reader, mut writer) = stream.split();
        let _ = writer.write_all(b"+").await;
        let _ = tokio::io::copy(&mut reader, &mut writer).await;
    })
    .await
}

/// Starts an application that answers with the headers of the request.
pub(super) async fn http_application() -> SocketAddr {
    listen(|stream| serve_http(stream, HeaderEcho, None, std::future::pending())).await
}

#[derive(Clone)]
struct HeaderEcho;

impl Service for HeaderEcho {
    fn call(&self, request: Request) -> impl Future<Output = Response> + 'static {
        let lines = request.head.headers.iter().flat_map(|(name, value)| [name, b": ", value, b"\n"].concat());
        let body = Body::from_bytes(Bytes::from_iter(lines));
        std::future::ready(Response { body, ..Response::new(StatusCode::OK) })
    }

    fn refuse(&self, refusal: Refusal) -> Response {
        Response::new(refusal.status)
    }
}

pub(super) fn request_head(version: Version) -> RequestHead {
    let mut headers = Headers::new();
    headers.append("host", b"db");
    let target = isthmus_http::Target::new(b"/");
    RequestHead { method: Method::GET, target, version, scheme: None, headers, is_upgrade: false }
}

/// Sends one request on a connection, and returns the response with its body as text.
pub(super) async fn get(stream: Box<dyn Transport>, version: Version, fields: &[(&str, &[u8])]) -> (Response, String) {
    let head = request_head(version);
    let exchange = Exchange::default();
    let mut response = if version == Version::Http2 {
        let connection = http2::Connection::new(stream, (), http2::Settings::Generous).await.unwrap();
        connection.send(&head, fields, Body::empty(), &exchange).await.unwrap()
    } else {
        let pool = Rc::new(http1::Pool::default());
        pool.connection(stream, ()).send(&head, fields, Body::empty(), &exchange).await.unwrap()
    };
    let text = text_of(&mut response).await;
    (response, text)
}

pub(super) async fn text_of(response: &mut Response) -> String {
    let mut text = vec![];
    while let Some(frame) = std::future::poll_fn(|context| response.body.poll_frame(context)).await {
        if let isthmus_http::body::Frame::Data(data) = frame.unwrap() {
            text.extend(data);
        }
    }
    String::from_utf8(text).unwrap()
}

/// Returns a policy that allows one service account of `shop`, by the principal that it has in Istio.
pub(super) fn allow(account: &str, targets: Vec<Target>) -> Targeted<AuthorizationPolicy> {
    let values = vec![format!("cluster.local/ns/shop/sa/{account}")];
    let rules = vec![Rule {
        when: vec![Condition { key: Attribute::Principal, values, not_values: vec![] }],
        ..Rule::default()
    }];
    let policy = AuthorizationPolicy {
        action: Action::Allow,
        invalid: false,
        rules,
        ..AuthorizationPolicy::deny_all("shop", account)
    };
    Targeted { targets, policy }
}

/// Returns the policies of the namespace `shop`.
pub(super) fn security(mode: MtlsMode, authorization: Vec<Targeted<AuthorizationPolicy>>) -> Resource {
    let peers = vec![PeerPolicy { mode: Some(mode), ..PeerPolicy::default() }];
    Resource::Security(Box::new(Security {
        namespace: Some("shop".into()),
        peers,
        authorization,
        ..Security::default()
    }))
}

/// Returns STRICT, with a policy that allows only `shop/cart`.
pub(super) fn only_cart() -> Resource {
    security(MtlsMode::Strict, vec![allow("cart", vec![Target::default()])])
}

pub(super) fn account(name: &str) -> Account {
    Account { namespace: "shop".into(), name: name.into() }
}

pub(super) fn pod(name: &str, address: IpAddr, proxy: Proxy) -> Resource {
    Resource::IstioPod(Box::new(Pod {
        id: format!("{name}-0.shop").parse().unwrap(),
        addresses: vec![address],
        account: account(name),
        proxy,
        workload: name.into(),
        labels: Default::default(),
    }))
}
