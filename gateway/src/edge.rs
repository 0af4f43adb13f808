//! Accepts 15443/tcp from other clusters, and tells protocols apart by the ALPN of the ClientHello: tunnels and lanes of
//! gateways, and connections of federation members. Everything else is closed and counted by reason.

use std::{io, net::SocketAddr};

use bytes::BytesMut;
use isthmus_runtime::{listen, slots::Slot};
pub use isthmus_wire::MEMBER_ALPN;
use isthmus_wire::tunnel::Lanes;
use tokio::{
    io::AsyncReadExt,
    net::{TcpListener, TcpStream},
};

use crate::{
    alpn::{self, Parsed},
    context::Context,
    frame_reader::FIRST_FRAME_TIMEOUT,
    inbound, member,
    peering::accept::{self, Origin},
    transport::{
        Transport, tcp,
        tls::{HTTP2_ALPN, LANE_ALPN},
    },
    workers,
};

/// Accepts connections until it is dropped, and gives them to the workers in turn.
pub async fn accept_all(context: Context, listener: TcpListener) {
    for turn in (0..context.workers.count()).cycle() {
        let (socket, from) = listen::accept(&listener).await;
        let Ok(permit) = context.limits.edge.clone().try_acquire_owned() else {
            context.metrics.edge_connections.with_label_values(&["overloaded"]).inc();
            continue;
        };
        // A tunnel stays on the worker that makes its handshake, so the worker is chosen before its protocol is known.
        let worker = context.workers.nth(turn);
        let Ok(socket) = workers::move_to(worker, socket) else {
            context.metrics.edge_connections.with_label_values(&["broken"]).inc();
            continue;
        };
        let slot = context.limits.edge_pending.acquire(from.ip());
        let context = context.clone();
        worker.spawn(async move {
            let outcome = serve(&context, socket, from, slot).await;
            context.metrics.edge_connections.with_label_values(&[outcome]).inc();
            tracing::debug!(%from, outcome, "connection on 15443/tcp served");
            drop(permit);
        });
    }
}

async fn serve(context: &Context, mut socket: TcpStream, from: SocketAddr, slot: Slot) -> &'static str {
    let mut bytes = BytesMut::with_capacity(4096);
    let client_hello = tokio::time::timeout(FIRST_FRAME_TIMEOUT, read_client_hello(&mut socket, &mut bytes));
    let offered = match slot.unless_evicted(client_hello).await {
        Some(Ok(Ok(Parsed::ClientHello(offered)))) => offered,
        Some(Ok(Ok(_))) => return "not_tls",
        Some(Ok(Err(_))) => return "broken",
        Some(Err(_)) => return "late",
        None => return "displaced",
    };
    if tcp::prepare_between_clusters(&socket).is_err() {
        return "broken";
    }
    if offered.iter().any(|name| name == MEMBER_ALPN) {
        member::forward(context, socket, &bytes, slot).await
    } else if offered.iter().any(|name| name == HTTP2_ALPN) {
        let lacks_bbr = tcp::lacks_bbr(&socket);
        let origin = Origin { address: from, transport: Transport::Tcp, carrier: None, lacks_bbr };
        let (read, write) = socket.into_split();
        let rewound = tokio::io::join(io::Cursor::new(bytes).chain(read), write);
        accept::accept_tls(context, rewound, &origin, slot).await;
        "tunnel"
    } else if context.lanes != Lanes::Closed && offered.iter().any(|name| name == LANE_ALPN) {
        let served = Box::pin(inbound::lane::accept(context, socket, bytes, slot)).await;
        served
            .inspect_err(|error| tracing::debug!(%from, %error, "a lane was not opened"))
            .map_or("broken", |()| "lane")
    } else {
        "unknown_alpn"
    }
}

async fn read_client_hello(socket: &mut TcpStream, bytes: &mut BytesMut) -> io::Result<Parsed> {
    loop {
        if socket.read_buf(bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match alpn::parse(bytes) {
            Parsed::Incomplete => bytes.reserve(4096),
            first => return Ok(first),
        }
    }
}
