//! Carries DNS messages by UDP and by TCP (RFC 1035, 4.2).

use std::{io, net::SocketAddr};

use isthmus_runtime::network::Network;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// A query is passed on as it has arrived, because a client turns to TCP for a response that is too long for UDP.
#[derive(Clone, Copy)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

impl Transport {
    pub(super) async fn exchange(self, query: &[u8], server: SocketAddr) -> io::Result<Vec<u8>> {
        match self {
            Self::Udp => {
                let socket = Network::default().connect_udp(server).await?;
                socket.send(query).await?;
                let mut response = vec![0; u16::MAX.into()];
                let length = socket.recv(&mut response).await?;
                response.truncate(length);
                Ok(response)
            }
            Self::Tcp => {
                let mut stream = TcpStream::connect(server).await?;
                write_message(&mut stream, query).await?;
                read_message(&mut stream).await
            }
        }
    }
}

pub(super) async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

pub(super) async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}
