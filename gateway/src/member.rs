//! Passes the connections of other clusters' federation members to the local member, unread, so that a cluster needs one
//! public address only. They arrive over TCP, or on a QUIC stream where only UDP is open. The members' own TLS runs inside.

use std::{io, time::Duration};

use isthmus_runtime::{lookup, slots::Slot};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::{context::Context, frame_reader::FIRST_FRAME_TIMEOUT};

/// The longest time to connect to the local member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that the last bytes of a QUIC stream have to arrive.
const LINGER: Duration = Duration::from_secs(3);
/// A connection can be evicted for this time, because anyone can offer the members' protocol. The member closes
/// connections without a valid certificate sooner.
const EVICTABLE_FOR: Duration = Duration::from_secs(40);

/// Passes on the one stream of a QUIC connection.
pub async fn serve_quic(context: &Context, connection: &quinn::Connection) {
    // QUIC permits datagrams before it is known who connects. A member sends none, and nothing would read them.
    let datagram = async {
        if connection.read_datagram().await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        () = pass_on_stream(context, connection) => {}
        () = datagram => {
            connection.close(0u32.into(), b"a member sends no datagrams");
            context.metrics.edge_connections.with_label_values(&["member_broken"]).inc();
        }
    }
}

async fn pass_on_stream(context: &Context, connection: &quinn::Connection) {
    let count = |outcome| context.metrics.edge_connections.with_label_values(&[outcome]).inc();
    let Ok(_permit) = context.limits.edge.try_acquire() else { return count("overloaded") };
    let slot = context.limits.edge_pending.acquire(connection.remote_address().ip());
    let (mut send, receive) = match slot.unless_evicted(timeout(FIRST_FRAME_TIMEOUT, connection.accept_bi())).await {
        Some(Ok(Ok(stream))) => stream,
        Some(Ok(Err(_))) => return count("broken"),
        Some(Err(_)) => return count("late"),
        None => return count("displaced"),
    };
    let outcome = forward(context, tokio::io::join(receive, &mut send), &[], slot).await;
    if outcome == "member" {
        // Closing the connection discards what the peer has not acknowledged.
        let _ = timeout(LINGER, send.stopped()).await;
    }
    connection.close(0u32.into(), outcome.as_bytes());
    count(outcome);
}

/// Passes on `first` and then the bytes of `client`, in both directions. Returns the outcome, as the metric names it.
pub async fn forward(
    context: &Context,
    client: impl AsyncRead + AsyncWrite + Unpin,
    first: &[u8],
    slot: Slot,
) -> &'static str {
    let connecting = async { TcpStream::connect(lookup::addresses(&context.member).await?.as_slice()).await };
    let dialled = timeout(CONNECT_TIMEOUT, connecting).await;
    let Ok(Ok(member)) = dialled else { return "member_unreachable" };
    let result = tokio::select! {
        result = splice(client, member, first) => result,
        () = evicted(slot) => return "displaced",
        () = context.drain.closed() => return "drained",
    };
    if result.is_ok() { "member" } else { "member_broken" }
}

/// Ends when the slot of a young connection is evicted. An older connection gives its slot back and stays.
async fn evicted(slot: Slot) {
    if timeout(EVICTABLE_FOR, slot.evicted()).await.is_err() {
        drop(slot);
        std::future::pending().await
    }
}

async fn splice(
    mut client: impl AsyncRead + AsyncWrite + Unpin,
    mut member: TcpStream,
    first: &[u8],
) -> io::Result<()> {
    member.set_nodelay(true)?;
    member.write_all(first).await?;
    tokio::io::copy_bidirectional(&mut client, &mut member).await.map(drop)
}
