//! Serves HBONE, by which ztunnel and waypoints call: each CONNECT stream of a connection with mutual TLS is one
//! connection to the application, and passes the same policies as any other.

use std::{net::SocketAddr, rc::Rc, sync::Arc, time::Duration};

use isthmus_http::{Method, Refusal, Request, RequestHead, Response, Service, StatusCode, Version};
use isthmus_mesh::{ports, request::route::split_authority};
use isthmus_runtime::slots::Slots;
use tokio::net::TcpStream;

use super::{
    bytes::serve_stream,
    istio::{self, IstioClient},
};
use crate::{
    protocol::{
        body_tunnel::Tunnel,
        http_server::{drain_announced, serve_http},
    },
    security::{self, refusal_reason::RefusalReason},
    telemetry::istio::{Direction, Protocol},
    worker::{
        Worker,
        istio::metadata::{BAGGAGE, from_baggage},
    },
};

/// Serves a client that has connected to port 15008 of the address `to`.
pub(super) async fn serve(worker: Rc<Worker>, handshake_slots: Slots, stream: TcpStream, to: SocketAddr) {
    match istio::accept(&worker, &handshake_slots, stream, Some(b"h2")).await {
        Ok((client, stream)) => {
            let shared = Arc::clone(&worker.shared);
            let service = HboneService { worker, client: Rc::new(client), to };
            serve_http(stream, service, None, drain_announced(&shared)).await;
        }
        Err(reason) => reason.count(&worker, "inbound"),
    }
}

#[derive(Clone)]
struct HboneService {
    worker: Rc<Worker>,
    client: Rc<IstioClient>,
    /// The address of this pod that the client has connected to.
    to: SocketAddr,
}

impl Service for HboneService {
    fn call(&self, request: Request) -> impl Future<Output = Response> + 'static {
        self.clone().open_tunnel(request)
    }

    fn refuse(&self, refusal: Refusal) -> Response {
        Response::new(refusal.status)
    }
}

impl HboneService {
    /// Answers with 200 once the connection stands, and otherwise with the status that ztunnel has for the reason.
    async fn open_tunnel(self, request: Request) -> Response {
        let Some(to) = self.destination(&request.head) else {
            RefusalReason::NotOffered.count(&self.worker, "inbound");
            return Response::new(StatusCode::BAD_REQUEST);
        };
        let Self { worker, client, .. } = self;
        worker.istio_metrics().count_connection(Direction::Inbound, Protocol::Hbone);
        let caller = client.caller(&worker, to);
        caller.peer.learn(|| from_baggage(request.head.headers.text_of(BAGGAGE)));
        let arrival = caller.arrival(&caller.application.borrow());
        let (mut tunnel, response) = Tunnel::open(request.body);
        let stands = tunnel.first_flush();
        // The client sends nothing before the answer, so no first bytes are awaited.
        isthmus_http::task::spawn(serve_stream(Rc::clone(&worker), caller, tunnel, Duration::ZERO));
        match stands.await {
            Ok(()) => response,
            Err(_) if security::would_admit_tcp(&worker, &arrival) => Response::new(StatusCode::SERVICE_UNAVAILABLE),
            Err(_) => Response::new(StatusCode::UNAUTHORIZED),
        }
    }

    /// Returns the address of the application that a request asks for. It is always one of this pod, so the proxy never
    /// dials what a client names.
    fn destination(&self, head: &RequestHead) -> Option<SocketAddr> {
        if head.method != Method::CONNECT || head.version != Version::Http2 {
            return None;
        }
        let authority = str::from_utf8(head.target.as_bytes()).ok()?;
        let port = match authority.parse::<SocketAddr>() {
            Ok(named) => (named.ip().to_canonical() == self.to.ip().to_canonical()).then_some(named.port())?,
            Err(_) => self.target_port(authority)?,
        };
        // In an ambient pod, the other ports of a sidecar belong to the application.
        let is_of_sidecar = ports::SIDECAR.contains(&port) && !self.worker.shared.network().is_of_pod();
        let is_of_proxy = is_of_sidecar || [0, ports::OUTBOUND, ports::INBOUND, ports::HBONE].contains(&port);
        (!is_of_proxy).then_some(SocketAddr::new(self.to.ip(), port))
    }

    /// Returns the port of this pod for the host and port of a service, by which clients on another network call.
    fn target_port(&self, authority: &str) -> Option<u16> {
        let shared = &self.worker.shared;
        let (host, port) = split_authority(authority);
        let (state, _) = shared.snapshot.load().service_by_host(host)?;
        let endpoint = state.endpoints.local.iter().find(|endpoint| shared.config.is_this_workload(endpoint))?;
        endpoint.targets.get(&port?).copied()
    }
}
