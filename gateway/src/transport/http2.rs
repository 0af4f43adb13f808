//! Streams in both directions over one TLS session, with HTTP/2 as the multiplexer.
//!
//! In HTTP/2 only the client opens streams. So the first stream of the gateway that dialled carries a second HTTP/2
//! connection, on which the other gateway is the client. Requests and responses have no content of their own: a stream
//! is a `POST /` and its `200`, and the two bodies are its two directions.

pub mod halves;

use std::{future::poll_fn, io, pin::pin, sync::Arc};

use bytes::Bytes;
use h2::{client, server};
use isthmus_http::http2::Corked;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{Mutex, mpsc, watch},
};

use self::halves::{Receiver, Sender};
use super::{MAX_STREAMS, STREAM_WINDOW, TUNNEL_WINDOW};

/// The most bytes of one stream that wait for their turn on the connection.
const MAX_SEND_BUFFER: usize = 64 * 1024;
/// The heads of streams have a method, a path and nothing else.
const MAX_HEADER_BYTES: u32 = 1024;
/// The URI of every stream.
const URI: &str = "https://gateway.isthmus.internal/";

/// Why a connection ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// This gateway closed it.
    Closed,
    /// The peer closed it, or it broke.
    Broken(String),
}

/// Both HTTP/2 connections of a tunnel. Dropping it closes them.
#[derive(Debug)]
pub struct Multiplexer {
    requests: client::SendRequest<Bytes>,
    incoming: Mutex<mpsc::Receiver<(Sender, Receiver)>>,
    drivers: Drivers,
}

impl Multiplexer {
    /// Starts the side of the gateway that dialled.
    ///
    /// # Errors
    /// If the session breaks.
    pub async fn dial(session: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> io::Result<Self> {
        let drivers = Drivers::default();
        let session = Corked::new(session);
        let (requests, outer) = client_builder().handshake(session.clone()).await.map_err(io::Error::other)?;
        drivers.spawn(joining_writes(session, outer));
        let (send, receive) = open(requests.clone()).await?;
        let (accepted, incoming) = mpsc::channel(MAX_STREAMS as usize);
        // The peer's preface takes a round trip, for which the hello need not wait.
        drivers.spawn(async move {
            let inner = server_builder().handshake(tokio::io::join(receive, send)).await?;
            accept_all(inner, accepted).await
        });
        Ok(Self { requests, incoming: Mutex::new(incoming), drivers })
    }

    /// Starts the side of the gateway that was dialled.
    ///
    /// # Errors
    /// If the session breaks, or the peer does not speak HTTP/2.
    pub async fn accept(session: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> io::Result<Self> {
        let drivers = Drivers::default();
        let session = Corked::new(session);
        let outer = server_builder().handshake(session.clone()).await.map_err(io::Error::other)?;
        let (accepted, mut incoming) = mpsc::channel(MAX_STREAMS as usize);
        drivers.spawn(joining_writes(session, accept_all(outer, accepted)));
        let (send, receive) = incoming.recv().await.ok_or(io::ErrorKind::UnexpectedEof)?;
        let handshake = client_builder().handshake(tokio::io::join(receive, send));
        let (requests, inner) = handshake.await.map_err(io::Error::other)?;
        drivers.spawn(inner);
        Ok(Self { requests, incoming: Mutex::new(incoming), drivers })
    }

    /// Opens a stream.
    ///
    /// # Errors
    /// If the connection has ended.
    pub async fn open_stream(&self) -> io::Result<(Sender, Receiver)> {
        open(self.requests.clone()).await
    }

    /// Returns the next stream of the peer, or `None` once the connection has ended.
    pub async fn accept_stream(&self) -> Option<(Sender, Receiver)> {
        self.incoming.lock().await.recv().await
    }

    /// Closes the connection and breaks its streams.
    pub fn close(&self) {
        set_end(&self.drivers.end, End::Closed);
    }

    /// Returns why the connection ended, if it has.
    pub fn end(&self) -> Option<End> {
        self.drivers.end.borrow().clone()
    }

    /// Ends when the connection has ended.
    pub async fn ended(&self) {
        ended(&self.drivers.end).await;
    }
}

/// The tasks that drive the two connections. When one of them ends, or this is dropped, both end.
#[derive(Debug, Default)]
struct Drivers {
    end: Arc<watch::Sender<Option<End>>>,
}

impl Drivers {
    fn spawn(&self, connection: impl Future<Output = Result<(), h2::Error>> + Send + 'static) {
        let end = Arc::clone(&self.end);
        tokio::spawn(async move {
            tokio::pin!(connection);
            tokio::select! {
                result = &mut connection => {
                    let reason = match result {
                        Err(error) if error.get_io().is_none_or(|io| io.kind() != io::ErrorKind::UnexpectedEof) => {
                            error.to_string()
                        }
                        _ => "closed by peer".to_owned(),
                    };
                    set_end(&end, End::Broken(reason));
                }
                () = ended(&end) => {}
            }
        });
    }
}

impl Drop for Drivers {
    fn drop(&mut self) {
        set_end(&self.end, End::Closed);
    }
}

/// Drives a connection so that the frames of each poll reach `session` in one write.
async fn joining_writes<T: AsyncWrite + Unpin, R>(session: Corked<T>, connection: impl Future<Output = R>) -> R {
    let mut connection = pin!(connection);
    poll_fn(|context| session.collect(context, |context| connection.as_mut().poll(context))).await
}

/// Records why the connection ended. The first reason stays.
fn set_end(end: &watch::Sender<Option<End>>, reason: End) {
    end.send_modify(|end| {
        end.get_or_insert(reason);
    });
}

async fn ended(end: &watch::Sender<Option<End>>) {
    // The sender outlives the wait.
    let _ = end.subscribe().wait_for(Option::is_some).await;
}

async fn open(requests: client::SendRequest<Bytes>) -> io::Result<(Sender, Receiver)> {
    let mut requests = requests.ready().await.map_err(io::Error::other)?;
    let request = http::Request::post(URI).body(()).map_err(io::Error::other)?;
    let (response, send) = requests.send_request(request, false).map_err(io::Error::other)?;
    Ok((Sender::new(send), Receiver::of_response(response)))
}

async fn accept_all<T: AsyncRead + AsyncWrite + Unpin>(
    mut connection: server::Connection<T, Bytes>,
    accepted: mpsc::Sender<(Sender, Receiver)>,
) -> Result<(), h2::Error> {
    while let Some(stream) = connection.accept().await {
        let (request, mut respond) = stream?;
        // The peer may have reset the stream already.
        let Ok(send) = respond.send_response(http::Response::new(()), false) else { continue };
        // Waiting for room would stop the whole connection. A stream that does not fit is dropped, which resets it.
        let _ = accepted.try_send((Sender::new(send), Receiver::of_request(request.into_body())));
    }
    Ok(())
}

/// h2's limits on resets protect servers from anonymous clients. Here the peer is a gateway whose clients may all leave at
/// once, and exceeding a limit would break the streams of everybody else.
fn client_builder() -> client::Builder {
    let mut builder = client::Builder::new();
    builder
        .enable_push(false)
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(TUNNEL_WINDOW)
        .max_send_buffer_size(MAX_SEND_BUFFER)
        .max_header_list_size(MAX_HEADER_BYTES)
        .max_concurrent_reset_streams(MAX_STREAMS as usize)
        .max_local_error_reset_streams(None);
    builder
}

/// As [`client_builder`].
fn server_builder() -> server::Builder {
    let mut builder = server::Builder::new();
    builder
        .max_concurrent_streams(MAX_STREAMS)
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(TUNNEL_WINDOW)
        .max_send_buffer_size(MAX_SEND_BUFFER)
        .max_header_list_size(MAX_HEADER_BYTES)
        .max_concurrent_reset_streams(MAX_STREAMS as usize)
        .max_pending_accept_reset_streams(MAX_STREAMS as usize)
        .max_local_error_reset_streams(None);
    builder
}
