//! Inbound connections of clients that did not open them for HTTP. The declared protocol of the application's port decides
//! what they carry, or else the first bytes. An application that takes requests must not find a caller's name in them that
//! the caller wrote.

use std::{
    io,
    net::IpAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use isthmus_core::{model::port_protocol, request::response_flag::ResponseFlag, statement::Protocol};
use isthmus_http::{Rewind, Transport};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use super::{Application, Caller, proxy_http};
use crate::{
    copy::copy_and_record,
    detect::{Detected, Opaque, detect, detect_within, is_http_server},
    telemetry::{Record, details::Upstream},
    worker::Worker,
};

/// Serves a client by the protocol of the application's port. If that is not declared, it may send its first bytes within
/// `patience` before the application is connected. A client without mTLS gets a reset if the application refuses it.
pub(crate) async fn serve_bytes<S>(worker: Rc<Worker>, caller: Caller, client: S, patience: Duration)
where
    S: Transport + 'static,
{
    let Some(application) = caller.application(&worker) else { return };
    match declared_protocol(&worker, application.dial.to.port()) {
        Protocol::Http | Protocol::Http2 | Protocol::Grpc => proxy_http(worker, caller, client).await,
        Protocol::Tcp | Protocol::Tls => {
            let (server, mut client) = (Server::connect(&application).await, client);
            if !copy(&worker, &caller, &application, server, &mut client).await {
                refuse(&caller, &client);
            }
        }
        Protocol::Detect => match detect_within(client, patience).await {
            Ok((Detected::Http, client)) => proxy_http(worker, caller, client).await,
            Ok((detected, client)) => serve_undeclared(worker, caller, application, client, detected).await,
            Err(error) => tracing::debug!(%error, "a client disconnected before its protocol was detected"),
        },
    }
}

/// Returns what the services of this workload declare for a port of its application. If they disagree, it counts as not
/// declared: who calls the service of a TCP port must not reach an HTTP server unseen.
fn declared_protocol(worker: &Worker, target: u16) -> Protocol {
    let config = &worker.shared.config;
    let own: IpAddr = if config.capture.is_some() { config.application } else { config.common.address };
    let snapshot = worker.shared.snapshot.load();
    let mut declared = None;
    for state in snapshot.services_at(own) {
        let endpoint = state.endpoints.local.iter().find(|endpoint| config.is_this_workload(endpoint));
        let ports = endpoint.into_iter().flat_map(|endpoint| &endpoint.targets).filter(|(_, port)| **port == target);
        for (port, _) in ports {
            let protocol = match port_protocol(&state.service, *port).unwrap_or_default() {
                Protocol::Tcp | Protocol::Tls => Protocol::Tcp,
                Protocol::Http | Protocol::Http2 | Protocol::Grpc => Protocol::Http,
                Protocol::Detect => Protocol::Detect,
            };
            if *declared.get_or_insert(protocol) != protocol {
                return Protocol::Detect;
            }
        }
    }
    declared.unwrap_or_default()
}

/// Serves a client that has sent no request yet. If it has sent nothing, whoever speaks first decides.
async fn serve_undeclared<S>(
    worker: Rc<Worker>,
    caller: Caller,
    application: Application,
    mut client: Rewind<S>,
    detected: Detected,
) where
    S: Transport + 'static,
{
    let mut server = Server::connect(&application).await;
    if detected == Detected::Silent
        && let Ok(stream) = &mut server.stream
    {
        let is_http = tokio::select! {
            _ = stream.fill() => is_http_server(stream.buffer()),
            detected = detect(&mut client) => matches!(detected, Ok(Detected::Http)),
        };
        if is_http {
            drop(server);
            return proxy_http(worker, caller, client).await;
        }
    }
    if !copy(&worker, &caller, &application, server, &mut Opaque::new(&mut client)).await {
        refuse(&caller, &client);
    }
}

/// A connection to the application.
struct Server {
    began: Instant,
    stream: io::Result<Rewind<TcpStream>>,
}

impl Server {
    async fn connect(application: &Application) -> Self {
        let began = Instant::now();
        Self { began, stream: application.dial.connect().await.map(Rewind::new) }
    }
}

/// Lets a client without a sidecar see that the application has refused it. Sidecars try another endpoint.
fn refuse(caller: &Caller, client: &impl Transport) {
    if caller.identity.is_none() {
        client.reset();
    }
}

/// Copies bytes between a client and the application, and records the connection. Returns false if the application
/// refused it.
async fn copy<S>(worker: &Worker, caller: &Caller, application: &Application, server: Server, client: &mut S) -> bool
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut record = caller.record(worker, application);
    let is_accepted = server.stream.is_ok();
    record.details.failure = server.stream.as_ref().err().map(|error| error.to_string().into());
    if let Ok(mut stream) = server.stream {
        record.details.upstream = Some(Upstream::new(&stream, String::new()));
        let set_labels = |record: &mut Record| {
            record.source = caller.peer.labels();
            application.set_called_host(record, &caller.peer.metadata().unwrap_or_default().called_host);
        };
        copy_and_record(worker, &mut record, &caller.peer, set_labels, client, &mut stream).await;
    } else {
        record.flag = Some(ResponseFlag::UpstreamConnectionFailure);
        worker.telemetry.borrow_mut().record_opened(&mut record);
    }
    record.duration = server.began.elapsed();
    worker.telemetry.borrow_mut().record_closed(&record);
    is_accepted
}
