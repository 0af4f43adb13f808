//! Keeps the sockets of a program with translated ports open until the relay has asked for their user. The kernel forgets
//! the user of a closed socket, so a client that writes and closes at once would be taken for a stranger.

use std::{
    collections::HashSet,
    net::{SocketAddr, TcpStream},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;

/// How long a socket is held whose connection never arrives.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct HeldSockets {
    /// The addresses at which the relay asks for the user.
    listeners: Mutex<HashSet<SocketAddr>>,
    sockets: Mutex<Vec<Arc<TcpStream>>>,
}

impl HeldSockets {
    pub(super) fn add_listener(&self, address: SocketAddr) {
        self.listeners.lock().insert(address);
    }

    pub(crate) fn is_listener(&self, address: SocketAddr) -> bool {
        self.listeners.lock().contains(&address)
    }

    /// Holds a copy of a socket that is about to connect to a listener.
    pub(crate) fn hold(self: &Arc<Self>, socket: TcpStream) {
        // Some programs call `connect` again to learn its result. No further connection would release that copy.
        if socket.local_addr().is_ok_and(|address| address.port() != 0) {
            return;
        }
        let socket = Arc::new(socket);
        let expiring = Arc::downgrade(&socket);
        self.sockets.lock().push(socket);
        let held = Arc::clone(self);
        tokio::spawn(async move {
            tokio::time::sleep(TIMEOUT).await;
            if let Some(expired) = expiring.upgrade() {
                held.sockets.lock().retain(|socket| !Arc::ptr_eq(socket, &expired));
            }
        });
    }

    /// Closes the copy of a client's socket.
    pub(super) fn release(&self, client: SocketAddr) {
        let is_client = |address: SocketAddr| address.port() == client.port();
        self.sockets.lock().retain(|socket| !socket.local_addr().is_ok_and(is_client));
    }
}
