//! Unix sockets that carry one protobuf message in each packet, with descriptors beside it (`SOCK_SEQPACKET`,
//! `SCM_RIGHTS`; unix(7)). The processes of a node pass the sockets of pods over them.

use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::fd::{BorrowedFd, OwnedFd},
    path::Path,
};

use prost::Message;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::{
    io::Interest,
    net::{UnixListener, UnixStream},
};

/// The largest message, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 16 << 10;
/// The most descriptors of one message.
pub const MAX_DESCRIPTORS: usize = 16;
/// The most connections that wait for `accept`.
const BACKLOG: i32 = 16;

/// Accepts connections at a path.
#[derive(Debug)]
pub struct Listener(UnixListener);

impl Listener {
    /// Listens at a path of at most 107 bytes. A file that is there is replaced.
    ///
    /// # Errors
    /// Fails if the socket cannot be created.
    pub fn bind(path: &Path) -> io::Result<Self> {
        match std::fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let socket = new_socket()?;
        socket.bind(&SockAddr::unix(path)?)?;
        socket.listen(BACKLOG)?;
        UnixListener::from_std(socket.into()).map(Self)
    }

    /// Returns the next connection.
    ///
    /// # Errors
    /// Fails if the process has no descriptor left.
    pub async fn accept(&self) -> io::Result<Connection> {
        let (socket, _) = self.0.accept().await?;
        Ok(Connection(socket))
    }
}

/// One end of a connection. Sending and receiving may happen at the same time, and both can be cancelled without loss.
///
/// Tokio has no type for these sockets. Its stream only waits for readiness here.
#[derive(Debug)]
pub struct Connection(UnixStream);

impl Connection {
    /// Connects to a listener. A Unix socket is accepted or refused at once.
    ///
    /// # Errors
    /// Fails if nobody listens, or if the listener's queue is full.
    pub fn connect(path: &Path) -> io::Result<Self> {
        let socket = new_socket()?;
        socket.connect(&SockAddr::unix(path)?)?;
        UnixStream::from_std(socket.into()).map(Self)
    }

    /// Returns the user of the process at the other end.
    ///
    /// # Errors
    /// Fails if the kernel does not say.
    pub fn peer_user(&self) -> io::Result<u32> {
        Ok(self.0.peer_cred()?.uid())
    }

    /// Sends a message. The receiver gets copies of the descriptors.
    ///
    /// # Errors
    /// Fails if the other end is closed, or if the message is empty or beyond a limit.
    pub async fn send(&self, message: &impl Message, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        let bytes = message.encode_to_vec();
        // The receiver would take an empty packet for the end of the connection.
        if !(1..=MAX_MESSAGE_BYTES).contains(&bytes.len()) || descriptors.len() > MAX_DESCRIPTORS {
            let reason = format!("cannot send {} bytes with {} descriptors", bytes.len(), descriptors.len());
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }
        let send = || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            if !descriptors.is_empty() {
                control.push(SendAncillaryMessage::ScmRights(descriptors));
            }
            sendmsg(&self.0, &[IoSlice::new(&bytes)], &mut control, SendFlags::NOSIGNAL)?;
            Ok(())
        };
        self.0.async_io(Interest::WRITABLE, send).await
    }

    /// Returns the next message with its descriptors. `None`: the other end is closed.
    ///
    /// A process that has no descriptor left gets fewer than were sent, so the caller must count them.
    ///
    /// # Errors
    /// Fails if the packet is too large, or is no such message.
    pub async fn receive<M: Message + Default>(&self) -> io::Result<Option<(M, Vec<OwnedFd>)>> {
        self.0.async_io(Interest::READABLE, || receive_now(&self.0)).await
    }
}

fn new_socket() -> io::Result<Socket> {
    Socket::new(Domain::UNIX, Type::SEQPACKET.nonblocking(), None)
}

fn receive_now<M: Message + Default>(socket: &UnixStream) -> io::Result<Option<(M, Vec<OwnedFd>)>> {
    let mut bytes = [0; MAX_MESSAGE_BYTES];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = recvmsg(socket, &mut [IoSliceMut::new(&mut bytes)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let mut descriptors = vec![];
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(passed) = message {
            descriptors.extend(passed);
        }
    }
    if received.flags.contains(ReturnFlags::TRUNC) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the message is too large"));
    }
    match bytes.get(..received.bytes) {
        None | Some([]) => Ok(None),
        Some(packet) => Ok(Some((M::decode(packet)?, descriptors))),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs::File,
        io::{Read, Write},
        os::fd::AsFd,
    };

    use isthmus_wire::node::Instance;

    use super::*;

    #[tokio::test]
    async fn messages_keep_their_bounds_and_their_descriptors() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("socket");
        let listener = Listener::bind(&path).unwrap();
        let client = Connection::connect(&path).unwrap();
        let server = listener.accept().await.unwrap();
        let (mut reader, writer) = io::pipe().unwrap();
        client.send(&Instance { id: 1 }, &[]).await.unwrap();
        client.send(&Instance { id: 2 }, &[writer.as_fd()]).await.unwrap();
        assert!(client.send(&Instance { id: 0 }, &[]).await.is_err(), "an empty message would look like the end");
        drop((client, writer));

        let (first, descriptors) = server.receive::<Instance>().await.unwrap().unwrap();
        assert_eq!((first.id, descriptors.len()), (1, 0));
        let (second, mut descriptors) = server.receive::<Instance>().await.unwrap().unwrap();
        assert_eq!(second.id, 2);
        File::from(descriptors.remove(0)).write_all(b"passed").unwrap();
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        assert_eq!(text, "passed");
        assert!(server.receive::<Instance>().await.unwrap().is_none());
    }
}
