//! The way of a flow to its endpoint: a UDP socket in the local cluster, or a connection to a local gateway.

use std::{cell::RefCell, io, net::SocketAddr, time::Duration};

use bytes::{Bytes, BytesMut};
use isthmus_runtime::network::Network;
use isthmus_wire::{
    datagram,
    frame::{self, Kind},
    tunnel::{Accept, Header, OpenResponse, open_response::Outcome},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
};

use super::socket;
use crate::upstream::connect::{ConnectError, Connector, GATEWAY_CONNECT_TIMEOUT};

/// The most bytes that are read from a gateway at once.
const READ_SIZE: usize = 16 << 10;

/// An open way. Sending and receiving run side by side, so both take `&self`.
pub(super) enum Upstream {
    Socket(UdpSocket),
    Gateway {
        stream: TcpStream,
        /// The bytes of replies that are not complete yet.
        received: RefCell<BytesMut>,
    },
}

impl Upstream {
    /// Sends the first datagram of a flow to a local endpoint.
    pub(super) async fn to_endpoint(to: SocketAddr, first: &[u8]) -> io::Result<Self> {
        // Only a sidecar on a host and the cluster proxy carry UDP, so the network is that of the process.
        let socket = Network::default().connect_udp(to).await?;
        socket.send(first).await?;
        Ok(Self::Socket(socket))
    }

    /// Opens a flow through a gateway. The first datagram goes with the header, so a query takes one round trip.
    pub(super) async fn via_gateway(
        connector: &Connector,
        gateway: SocketAddr,
        header: &Header,
        first: &[u8],
    ) -> Result<(Self, Accept), ConnectError> {
        let unreachable = |source| ConnectError::Unreachable { to: format!("the local gateway {gateway}"), source };
        let mut opening = BytesMut::from(connector.sign_header(header).ok_or(ConnectError::NoGateway)?);
        datagram::encode_into(first, &mut opening);
        let connecting = tokio::time::timeout(GATEWAY_CONNECT_TIMEOUT, connector.network.connect(gateway));
        let mut stream = connecting.await.map_err(io::Error::from).flatten().map_err(unreachable)?;
        stream.set_nodelay(true).map_err(unreachable)?;
        let mut received = BytesMut::new();
        let answered = async {
            stream.write_all(&opening).await?;
            read_answer(&mut stream, &mut received).await
        };
        let timeout = Duration::from_millis(header.deadline_ms.into());
        let timed_out = |_| ConnectError::Timeout { to: "the remote gateway".into(), timeout };
        match tokio::time::timeout(timeout, answered).await.map_err(timed_out)?.map_err(unreachable)? {
            Outcome::Accept(accept) => Ok((Self::Gateway { stream, received: RefCell::new(received) }, accept)),
            Outcome::Refuse(refuse) => Err(ConnectError::Refused(refuse)),
        }
    }

    /// Sends a datagram. After an error, or if the future is dropped, the way must not be used again.
    pub(super) async fn send(&self, payload: &[u8]) -> io::Result<()> {
        let stream = match self {
            Self::Socket(socket) => return socket.send(payload).await.map(drop),
            Self::Gateway { stream, .. } => stream,
        };
        let mut framed = BytesMut::new();
        datagram::encode_into(payload, &mut framed);
        let mut rest = framed.as_ref();
        while !rest.is_empty() {
            stream.writable().await?;
            match stream.try_write(rest) {
                Ok(written) => rest = rest.get(written..).unwrap_or_default(),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the next reply. An error ends the flow: the port is closed, or the gateway has ended it.
    pub(super) async fn receive(&self) -> io::Result<Bytes> {
        let (stream, received) = match self {
            Self::Socket(socket) => return socket::receive(socket).await.map(|(payload, _)| payload),
            Self::Gateway { stream, received } => (stream, received),
        };
        loop {
            if let Some(payload) = take_payload(&mut received.borrow_mut()) {
                return Ok(payload);
            }
            stream.readable().await?;
            let mut received = received.borrow_mut();
            received.reserve(READ_SIZE);
            match stream.try_read_buf(&mut *received) {
                Ok(0) => return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the gateway has ended the flow")),
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                _ => {}
            }
        }
    }
}

fn take_payload(received: &mut BytesMut) -> Option<Bytes> {
    let payload = datagram::next_payload(received);
    if received.is_empty() {
        // An idle flow holds no buffer.
        *received = BytesMut::new();
    }
    payload
}

async fn read_answer(stream: &mut TcpStream, received: &mut BytesMut) -> io::Result<Outcome> {
    let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    loop {
        if let Some(frame) = frame::next_frame(received).map_err(invalid)? {
            let answer: OpenResponse = frame::decode(Kind::OpenResponse, frame).map_err(invalid)?;
            return answer.outcome.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "an empty answer"));
        }
        received.reserve(READ_SIZE);
        if stream.read_buf(received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}
