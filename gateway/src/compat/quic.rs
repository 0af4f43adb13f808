//! What release 0.2.0 offered for tunnels over bare QUIC.

use std::time::Duration;

use tokio::net::TcpStream;

use crate::{context::Context, peering::accept::accept_quic, transport::stream::RESET_CODE};

/// Resets a connection and both halves of a bare QUIC stream.
pub fn reset(tcp: TcpStream, mut send: quinn::SendStream, mut receive: quinn::RecvStream) {
    // Either side may be closed already. Then there is nothing to reset.
    let _ = send.reset(RESET_CODE);
    let _ = receive.stop(RESET_CODE);
    let _ = socket2::SockRef::from(&tcp).set_linger(Some(Duration::ZERO));
}

/// Runs [`accept_quic`] for all endpoints of the listener in one task.
pub async fn accept_all(context: Context) {
    let endpoints = context.listener.endpoints.to_vec();
    let accepting: Vec<_> = endpoints.into_iter().map(|endpoint| accept_quic(context.clone(), endpoint)).collect();
    futures_util::future::join_all(accepting).await;
}
