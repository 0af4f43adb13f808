//! Asks one name server without recursion. A resolver would hide which server has answered, and would follow referrals.

use std::{io, net::SocketAddr, time::Duration};

use hickory_proto::{
    op::{Edns, Message, Query},
    rr::{Name, RecordType},
};
use isthmus_mesh::family;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::timeout,
};

const TIMEOUT: Duration = Duration::from_secs(2);
const MAX_PAYLOAD: u16 = 1232;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

/// Sends a query twice if the first one gets no response.
pub(super) async fn ask(
    server: SocketAddr,
    name: &Name,
    kind: RecordType,
    transport: Transport,
) -> io::Result<Message> {
    let mut query = Message::query();
    let mut edns = Edns::new();
    edns.set_max_payload(MAX_PAYLOAD);
    query.add_query(Query::query(name.clone(), kind)).set_edns(edns);
    let bytes = query.to_vec().map_err(io::Error::other)?;
    let response = match timeout(TIMEOUT, exchange(server, &bytes, transport)).await {
        Ok(response) => response?,
        Err(_) => timeout(TIMEOUT, exchange(server, &bytes, transport)).await??,
    };
    let response = Message::from_vec(&response).map_err(io::Error::other)?;
    if response.metadata.id != query.metadata.id {
        return Err(io::Error::other("the response is for another query"));
    }
    Ok(response)
}

async fn exchange(server: SocketAddr, query: &[u8], transport: Transport) -> io::Result<Vec<u8>> {
    if transport == Transport::Udp {
        let socket = UdpSocket::bind((family::unspecified(server.ip()), 0)).await?;
        socket.connect(server).await?;
        socket.send(query).await?;
        let mut response = vec![0; MAX_PAYLOAD.into()];
        let length = socket.recv(&mut response).await?;
        response.truncate(length);
        return Ok(response);
    }
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), query].concat()).await?;
    let mut response = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut response).await?;
    Ok(response)
}
