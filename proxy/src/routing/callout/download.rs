//! Gets a document from a URL that the proxy has no reason to trust. It follows no redirect, and dials no address of
//! this host or its link, except for a sidecar that proves its identity.
//!
//! A service is called with its traffic policy but without its routes, as Envoy calls a cluster. A host outside the mesh
//! is called through the HTTP proxy, if there is one for it.

mod http_proxy;

use std::{io, net::SocketAddr, rc::Rc, time::Duration};

use isthmus_http::{
    Body, Exchange, Headers, Method, Request, RequestHead, Response, StatusCode, Target as RequestTarget, Transport,
    Version, body::Frame, http1::Pool,
};
use isthmus_mesh::{
    jwt::{ProxySettings, Url},
    model::{ClientTls, ClientTlsMode},
};

use super::request::refuse_hidden_tls;
use crate::{
    routing::{
        forward::{
            HopRecorder, Target, forward,
            tcp::{OpenWhen, Opening, open},
        },
        route::destination::{Called, Destination},
    },
    snapshot::{self, service_destination},
    upstream::{dial::Dial, external::ServerTls, inner_protocol::InnerProtocol, local_address},
    worker::Worker,
};

/// Limit for connecting to an address if the host has further ones.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(1500);

/// One document. The caller limits the time.
pub(crate) struct Download<'a> {
    pub(crate) worker: &'a Rc<Worker>,
    pub(crate) url: &'a Url,
    pub(crate) max_bytes: usize,
    pub(crate) proxies: &'a ProxySettings,
}

impl Download<'_> {
    /// Returns the body. An error quotes nothing of it.
    pub(crate) async fn run(self) -> Result<Vec<u8>, String> {
        let Url { host, port, .. } = self.url;
        if !self.url.has_tls {
            refuse_hidden_tls(self.worker, host, *port)?;
        }
        let service = {
            let snapshot = self.worker.shared.snapshot.load();
            snapshot.service_at_port(host, *port).or_else(|| snapshot.service_by_host(host))
        };
        // As with istiod, a ServiceEntry does not exempt its host from the HTTP proxy.
        let is_outside = |name| self.worker.shared.snapshot.load().external(name).is_some();
        if service.as_ref().is_none_or(|(state, _)| is_outside(&state.service.name))
            && let Some(proxy) = self.http_proxy()?
        {
            let fetched = Box::pin(self.call_through(&proxy)).await;
            return fetched.map_err(|reason| format!("through the HTTP proxy {}: {reason}", proxy.url.authority));
        }
        match service.map(|(state, scope)| service_destination(state, scope, *port)) {
            Some(snapshot::Destination::Service(state, scope)) => {
                self.call_service(Called { state: &state, scope }).await
            }
            _ => self.exchange(self.connect().await.map_err(|error| format!("{host}: {error}"))?).await,
        }
    }

    async fn call_service(&self, called: Called<'_>) -> Result<Vec<u8>, String> {
        let destination = Destination::called(self.worker, called, self.url.port);
        let hops = HopRecorder::default();
        let target = Target { refuses_local_addresses: true, ..destination.target(&hops) };
        let originated = target.policy.tls.as_ref().map(|tls| tls.mode);
        // If the policy does not originate TLS, the download does so itself, over a TCP stream to the service.
        if self.url.has_tls && !matches!(originated, Some(ClientTlsMode::Simple | ClientTlsMode::Mutual)) {
            let opening = Opening { host: &self.url.host, when: OpenWhen::Accepted };
            let opened = open(self.worker, &target, opening).await.map_err(|(_, detail)| detail)?;
            return self.exchange(Box::new(opened.stream)).await;
        }
        let outcome = forward(self.worker, &target, self.request()).await;
        self.read(outcome.response.map_err(|_| outcome.detail)?).await
    }

    async fn connect(&self) -> io::Result<Box<dyn Transport>> {
        let network = self.worker.shared.network();
        let dial = async |address: SocketAddr| {
            local_address::refuse(network, address.ip()).await?;
            Dial::external(address).connect(network).await
        };
        let mut addresses = network.resolve(&self.url.host, self.url.port).await?;
        let last = addresses.pop().ok_or_else(|| io::Error::other("DNS has no address for it"))?;
        for address in addresses {
            if let Ok(Ok(stream)) = tokio::time::timeout(NEXT_ADDRESS_AFTER, dial(address)).await {
                return Ok(Box::new(stream));
            }
        }
        Ok(Box::new(dial(last).await?))
    }

    /// Sends the request on a connection of its own.
    async fn exchange(&self, stream: Box<dyn Transport>) -> Result<Vec<u8>, String> {
        self.send(self.secure(stream, self.url).await?, self.request()).await
    }

    /// Begins TLS if the URL asks for it. The roots of the system verify the server.
    async fn secure(&self, stream: Box<dyn Transport>, url: &Url) -> Result<Box<dyn Transport>, String> {
        if !url.has_tls {
            return Ok(stream);
        }
        let connector = &self.worker.shared.connector;
        let settings = ClientTls { mode: ClientTlsMode::Simple, ..ClientTls::default() };
        let tls = ServerTls { settings, server_name: url.host.clone() };
        let own = (connector.identity(), &self.worker.shared.credentials);
        connector.originator.connect(&tls, own, InnerProtocol::Http1, stream).await.map_err(|error| error.to_string())
    }

    async fn send(&self, stream: Box<dyn Transport>, request: Request) -> Result<Vec<u8>, String> {
        let Request { head, body, exchange } = request;
        let sent = Pool::default().connection(stream, ()).send(&head, &[], body, &exchange).await;
        self.read(sent.map_err(|error| error.to_string())?).await
    }

    fn request(&self) -> Request {
        let mut headers = Headers::new();
        headers.append("host", self.url.authority.as_bytes());
        // Firewalls in front of identity providers refuse requests without it.
        headers.append("user-agent", b"isthmus");
        let target = RequestTarget::new(self.url.target.as_bytes());
        let version = Version::Http11;
        let head = RequestHead { method: Method::GET, target, version, scheme: None, headers, is_upgrade: false };
        Request { head: Rc::new(head), body: Body::empty(), exchange: Exchange::default() }
    }

    async fn read(&self, Response { status, mut body, .. }: Response) -> Result<Vec<u8>, String> {
        if status != StatusCode::OK {
            let remedy =
                if status.is_redirection() { "; redirects are not followed, so give the final URL" } else { "" };
            return Err(format!("{} answered {status}{remedy}", self.url.authority));
        }
        let mut bytes = vec![];
        while let Some(frame) = std::future::poll_fn(|context| body.poll_frame(context)).await {
            if let Frame::Data(data) = frame.map_err(|error| error.to_string())? {
                bytes.extend_from_slice(&data);
            }
            if bytes.len() > self.max_bytes {
                return Err(format!("the response has more than {} KiB", self.max_bytes >> 10));
            }
        }
        Ok(bytes)
    }
}
