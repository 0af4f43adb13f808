//! Inbound connections of clients that did not open them for HTTP. The declared protocol of the application's port
//! decides what they carry, or else the first bytes. An application that takes requests must not find a caller's name
//! in them that the caller wrote.

use std::{
    io,
    pin::pin,
    rc::Rc,
    time::{Duration, Instant},
};

use isthmus_http::{Rewind, Transport};
use isthmus_mesh::{request::response_flag::ResponseFlag, statement::Protocol};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{Application, Caller, port_tls, proxy_http};
use crate::{
    protocol::{
        copy::copy_and_record,
        detect::{Detected, Opaque, detect, detect_within, is_http_server},
    },
    security::{self, Permit, Reason},
    telemetry::{Record, details::Upstream},
    upstream::{application_socket, failure::describe, lifetime},
    worker::Worker,
};

/// How long a client may be silent at an undeclared port whose policies may allow it only requests.
const RESTRICTED_FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a denied connection stays open for the client's sidecar to read the denial.
const DENIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a connection to an HTTP port waits to learn whether the application listens.
const LISTEN_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves a client whose sidecar, if it has any, is not one of this mesh. It gets a reset if the port does not accept it.
pub(super) async fn serve_stream<S>(worker: Rc<Worker>, caller: Caller, client: S, first_bytes_timeout: Duration)
where
    S: Transport + 'static,
{
    let refusal = caller.arrival(&caller.application.borrow()).check_peer(&worker).err();
    match refusal {
        None => serve_bytes(worker, caller, client, first_bytes_timeout).await,
        Some(Reason::WithoutTls) => Box::pin(serve_tls(worker, caller, Box::new(client))).await,
        Some(reason) => {
            caller.record_refusal(&worker, reason);
            client.reset();
        }
    }
}

/// Serves a client of a port that terminates TLS.
pub(super) async fn serve_tls(worker: Rc<Worker>, mut caller: Caller, mut client: Box<dyn Transport>) {
    if refuse_if_http_is_down(&worker, &caller).await {
        return;
    }
    confirm(&mut client).await;
    match port_tls::terminate(&worker, &mut caller, client).await {
        Ok(client) => serve_bytes(worker, caller, client, Duration::ZERO).await,
        Err(reason) => reason.count(&worker, "inbound"),
    }
}

/// Serves a client by the protocol of the application's port. If that is not declared, it may send its first bytes
/// within `first_bytes_timeout` before the application is connected. A client without mTLS gets a reset if the
/// application refuses it.
pub(super) async fn serve_bytes<S>(worker: Rc<Worker>, caller: Caller, mut client: S, first_bytes_timeout: Duration)
where
    S: Transport + 'static,
{
    let Some(application) = caller.application(&worker) else { return };
    // A standby denies a connection before it is confirmed, so that the client's sidecar can take it elsewhere.
    let is_fenced =
        application.protocol == Protocol::Detect && security::is_fenced(&worker, &caller.arrival(&application));
    if is_fenced {
        caller.record_refusal(&worker, Reason::NotActive);
        deny(&caller, &mut client).await;
        return close(&caller, &client, Ending::Refused);
    }
    match application.protocol {
        Protocol::Http | Protocol::Http2 | Protocol::Grpc => {
            // It is boxed, so that an open connection keeps no room for it.
            if Box::pin(refuse_if_http_is_down(&worker, &caller)).await {
                return;
            }
            confirm(&mut client).await;
            proxy_http(worker, caller, client).await;
        }
        Protocol::Tcp | Protocol::Tls => {
            let ending = proxy_tcp(&worker, (&caller, &application), None, &mut client).await;
            close(&caller, &client, ending);
        }
        Protocol::Detect => {
            let is_open = security::would_admit_tcp(&worker, &caller.arrival(&application));
            if !is_open {
                confirm(&mut client).await;
            }
            let timeout = if is_open { first_bytes_timeout } else { RESTRICTED_FIRST_BYTES_TIMEOUT };
            match detect_within(client, timeout).await {
                Ok((Detected::Http, client)) => proxy_http(worker, caller, client).await,
                // A sidecar closes the connection unused if its client turns out to speak HTTP. That is no denied call.
                Ok((Detected::Opaque, client))
                    if client.buffer().is_empty()
                        && caller.has_sidecar()
                        && security::would_deny_tcp(&worker, &caller.arrival(&application)) => {}
                Ok((detected, client)) => {
                    serve_undeclared(worker, caller, application, client, is_open && detected == Detected::Silent)
                        .await;
                }
                Err(error) => tracing::debug!(%error, "a client disconnected before its protocol was detected"),
            }
        }
    }
}

/// Records a refusal and returns true if a client's sidecar waits for its confirmation, but nothing listens at the HTTP port.
/// That sidecar does not read the responses, so a 503 would never tell it that this pod is down.
async fn refuse_if_http_is_down(worker: &Worker, caller: &Caller) -> bool {
    let application = caller.application.borrow().clone();
    let is_http = matches!(application.protocol, Protocol::Http | Protocol::Http2 | Protocol::Grpc);
    if !is_http || !caller.peer.confirmation.is_awaited() || caller.arrival(&application).check_peer(worker).is_err() {
        return false;
    }
    // The connection is not kept for the first request, because it would block a server with one thread. An application
    // that is slow to accept is busy, and not down.
    let connected = tokio::time::timeout(LISTEN_CHECK_TIMEOUT, Server::connect(worker, &application)).await;
    let Ok(Server { stream: Err(error), began }) = connected else { return false };
    let mut record = caller.record(worker, &application);
    set_connection_failure(&mut record, &error);
    record_end(worker, record, began);
    true
}

/// Tells the sidecar of a client that its connection stands, by the metadata that a flush sends. That happens once the
/// application is connected, or before if the client must speak first.
async fn confirm(client: &mut impl Transport) {
    // The next read reports a failure too.
    let _ = client.flush().await;
}

/// Tells the sidecar of a client that a policy denies its connection, so that it does not blame this endpoint.
async fn deny(caller: &Caller, client: &mut impl Transport) {
    if caller.peer.confirmation.deny() && client.flush().await.is_ok() {
        // Closing with unread bytes would send a reset, which can overtake the denial.
        let _ = tokio::time::timeout(DENIAL_TIMEOUT, client.read_u8()).await;
    }
}

/// Serves a client that has sent no request yet. If the protocol is undecided, whoever speaks first decides.
async fn serve_undeclared<S>(
    worker: Rc<Worker>,
    caller: Caller,
    application: Application,
    mut client: Rewind<S>,
    is_undecided: bool,
) where
    S: Transport + 'static,
{
    let mut server = if is_undecided { Some(Server::connect(&worker, &application).await) } else { None };
    if let Some(Server { stream: Ok(stream), .. }) = &mut server {
        stream.set_reset_on_close(true);
        client.set_reset_on_close(true);
        confirm(&mut client).await;
        let is_http = tokio::select! {
            _ = stream.fill() => is_http_server(stream.buffer()),
            detected = detect(&mut client) => matches!(detected, Ok(Detected::Http)),
        };
        if is_http {
            stream.set_reset_on_close(false);
            client.set_reset_on_close(false);
            drop(server);
            return proxy_http(worker, caller, client).await;
        }
    }
    let mut client = Opaque::new(client);
    let ending = proxy_tcp(&worker, (&caller, &application), server, &mut client).await;
    close(&caller, &client, ending);
}

/// A connection to the application.
struct Server {
    began: Instant,
    stream: io::Result<Rewind<Box<dyn Transport>>>,
}

impl Server {
    async fn connect(worker: &Worker, application: &Application) -> Self {
        let began = Instant::now();
        Self { began, stream: Self::open(worker, application).await.map(Rewind::new) }
    }

    async fn open(worker: &Worker, application: &Application) -> io::Result<Box<dyn Transport>> {
        let shared = &worker.shared;
        let pool = application.pool.as_deref();
        let timeout = pool.and_then(|pool| pool.connect_timeout).unwrap_or(Duration::MAX);
        let connecting = application_socket::connect(&shared.config, shared.network(), application.dial);
        let stream = tokio::time::timeout(timeout, connecting).await.map_err(|_| io::ErrorKind::TimedOut)??;
        let settings = pool.map(|pool| &*pool.breaker.settings);
        // Only the cluster proxy serves applications on other machines.
        if shared.config.cluster_proxy || settings.is_some() {
            lifetime::set_keepalive(&stream, settings);
        }
        Ok(lifetime::expiring(Box::new(stream), settings))
    }
}

/// How a TCP connection has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Closed,
    /// The application or a policy has refused it, or a policy has terminated it.
    Refused,
}

/// Lets a client without a sidecar of this mesh see a refusal. Such a sidecar sees it by the missing end of TLS.
fn close(caller: &Caller, client: &impl Transport, ending: Ending) {
    if ending == Ending::Refused && !caller.has_sidecar() {
        client.reset();
    }
}

/// Copies bytes between a client and the application if the policies allow it, and records the connection.
async fn proxy_tcp<S>(
    worker: &Rc<Worker>,
    (caller, application): (&Caller, &Application),
    server: Option<Server>,
    client: &mut S,
) -> Ending
where
    S: Transport,
{
    // The export may have been withdrawn while the client was silent.
    if caller.client.lacks_export(&worker.shared.snapshot.load()) {
        return Ending::Refused;
    }
    let mut record = caller.record(worker, application);
    let Some(permit) = security::admit_tcp(worker, caller.arrival(application), &record).await else {
        worker.telemetry.borrow_mut().record_denied(record);
        deny(caller, client).await;
        return Ending::Refused;
    };
    let _slot = match application.pool.as_ref().map(|pool| pool.breaker.admit_connection()).transpose() {
        Ok(slot) => slot,
        Err(overflow) => {
            record.flag = Some(ResponseFlag::UpstreamOverflow);
            record.details.failure = Some(overflow.describe_inbound().into());
            record_end(worker, record, Instant::now());
            return Ending::Refused;
        }
    };
    let server = match server {
        Some(server) => server,
        None => Server::connect(worker, application).await,
    };
    let ending = match server.stream {
        Ok(stream) => copy(worker, (caller, application), &permit, &mut record, client, stream).await,
        Err(error) => {
            set_connection_failure(&mut record, &error);
            Ending::Refused
        }
    };
    record_end(worker, record, server.began);
    ending
}

fn set_connection_failure(record: &mut Record, error: &io::Error) {
    record.flag = Some(ResponseFlag::UpstreamConnectionFailure);
    record.details.failure = Some(describe(error).into());
}

fn record_end(worker: &Worker, mut record: Record, began: Instant) {
    record.duration = began.elapsed();
    let mut telemetry = worker.telemetry.borrow_mut();
    if record.opened.is_none() {
        telemetry.record_opened(&mut record);
    }
    telemetry.record_closed(&record);
}

async fn copy(
    worker: &Worker,
    (caller, application): (&Caller, &Application),
    permit: &Permit,
    record: &mut Record,
    client: &mut impl Transport,
    mut server: Rewind<Box<dyn Transport>>,
) -> Ending {
    record.details.upstream = Some(Upstream::new(&server, String::new()));
    let set_labels = |record: &mut Record| {
        record.source = caller.peer.labels();
        application.set_called_host(record, &caller.peer.metadata().unwrap_or_default().called_host);
    };
    let faults = worker.shared.faults.get();
    if faults.is_some() {
        // The kernel accepts connections for a program that hangs, too.
        confirm(client).await;
    }
    let copied = {
        let copying = pin!(copy_and_record(worker, record, &caller.peer, set_labels, |_| (), client, &mut server));
        match faults {
            Some(faults) => permit.unless_terminated(Box::pin(faults.copy(copying)).as_mut()).await.flatten(),
            None => permit.unless_terminated(copying).await,
        }
    };
    if copied.is_some() {
        return Ending::Closed;
    }
    // The application must not take what it has for complete.
    server.reset();
    Ending::Refused
}
