//! Makes the sockets with which the proxy connects on behalf of pods. A socket stays in the namespace in which it was made.
//!
//! A connection of a pod may be waiting for each request. So they have a thread of their own, which never runs a program.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::fd::OwnedFd,
    sync::{Arc, mpsc},
};

use isthmus_capture::ambient::PROXY_MARK;
use isthmus_runtime::packet_socket::MAX_DESCRIPTORS;
use isthmus_wire::node::{SocketKind, SocketRequest};
use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};
use tokio::sync::oneshot;

use crate::namespace::enter;

struct Order {
    namespace: Arc<File>,
    request: SocketRequest,
    result: oneshot::Sender<io::Result<Vec<OwnedFd>>>,
}

/// The source of sockets. Clones share it, and its thread ends with the last.
#[derive(Clone)]
pub struct Supply {
    /// The namespace of each instance. The proxy gets sockets in no other.
    namespaces: Arc<Mutex<BTreeMap<u64, Arc<File>>>>,
    orders: mpsc::Sender<Order>,
}

impl Supply {
    /// Starts the thread.
    ///
    /// # Errors
    /// Fails if the process has no thread or descriptor left.
    pub fn start() -> io::Result<Self> {
        let home = File::open("/proc/thread-self/ns/net")?;
        let (orders, queue) = mpsc::channel::<Order>();
        std::thread::Builder::new().name("sockets".into()).spawn(move || {
            for order in queue {
                let sockets = enter(&order.namespace).and_then(|()| make(&order.request));
                // A thread that stayed would keep the namespace of a deleted pod alive.
                let _ = order.result.send(enter(&home).and(sockets));
            }
        })?;
        Ok(Self { namespaces: Arc::default(), orders })
    }

    /// Lets an instance have sockets in this namespace.
    pub fn allow(&self, id: u64, namespace: &Arc<File>) {
        self.namespaces.lock().insert(id, Arc::clone(namespace));
    }

    pub(crate) fn forget(&self, id: u64) {
        self.namespaces.lock().remove(&id);
    }

    /// Makes sockets. The caller limits how many requests wait.
    ///
    /// # Errors
    /// Fails if the request is invalid, or if the kernel refuses.
    pub async fn sockets(&self, request: SocketRequest) -> io::Result<Vec<OwnedFd>> {
        let namespace = self.namespaces.lock().get(&request.id).cloned();
        let namespace = namespace.ok_or_else(|| io::Error::other("the pod's sandbox is gone"))?;
        let (result, sockets) = oneshot::channel();
        // If the thread has ended, the order is dropped, which the next line notices.
        let _ = self.orders.send(Order { namespace, request, result });
        sockets.await.map_err(|_| io::Error::other("the thread that makes sockets has ended"))?
    }
}

fn make(request: &SocketRequest) -> io::Result<Vec<OwnedFd>> {
    let kind = SocketKind::try_from(request.kind).map_err(io::Error::other)?;
    if !usize::try_from(request.count).is_ok_and(|count| (1..=MAX_DESCRIPTORS).contains(&count)) {
        return Err(io::Error::other(format!(
            "a request is for 1 to {MAX_DESCRIPTORS} sockets, not {}",
            request.count
        )));
    }
    (0..request.count).map(|_| new_socket(kind, request.is_ipv6).map(OwnedFd::from)).collect()
}

/// Makes a socket for the proxy, which lacks the capability to set these options.
pub(crate) fn new_socket(kind: SocketKind, is_ipv6: bool) -> io::Result<Socket> {
    let domain = if is_ipv6 { Domain::IPV6 } else { Domain::IPV4 };
    let transport = if kind == SocketKind::Udp { Type::DGRAM } else { Type::STREAM };
    let socket = Socket::new(domain, transport.nonblocking(), None)?;
    socket.set_mark(PROXY_MARK)?;
    match kind {
        SocketKind::TransparentTcp if is_ipv6 => socket.set_ip_transparent_v6(true)?,
        SocketKind::TransparentTcp => socket.set_ip_transparent_v4(true)?,
        SocketKind::Tcp | SocketKind::Udp => {}
    }
    Ok(socket)
}
