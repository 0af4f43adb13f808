//! The gate holds a pod until the node agent has captured its traffic. It needs no privilege and no channel to the agent.
//!
//! The agent's rules redirect [`GATE`] on loopback to [`GATE_LISTENER`]. So a connection to the first port arrives at the
//! second exactly when the rules are active.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    time::Duration,
};

use isthmus_mesh::ports::{GATE, GATE_LISTENER};

/// On loopback a connection is accepted or refused at once, unless a firewall drops it.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// The listener of a gate.
#[derive(Debug)]
pub struct Gate {
    listener: TcpListener,
    redirected: SocketAddr,
}

impl Gate {
    /// Listens on the well-known port.
    ///
    /// # Errors
    /// Fails if the port is in use.
    pub fn bind() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, GATE_LISTENER))?;
        Self::new(listener, (Ipv4Addr::LOCALHOST, GATE).into())
    }

    fn new(listener: TcpListener, redirected: SocketAddr) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        Ok(Self { listener, redirected })
    }

    /// Returns true if the rules are active.
    #[must_use]
    pub fn is_open(&self) -> bool {
        let Ok(stream) = TcpStream::connect_timeout(&self.redirected, CONNECT_TIMEOUT) else { return false };
        let Ok(source) = stream.local_addr() else { return false };
        // That it has connected proves nothing. Another process may listen there, and a socket that happens to get that
        // port as its source connects to itself.
        std::iter::from_fn(|| self.listener.accept().ok()).any(|(_, peer)| peer == source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_listener_on_the_redirected_port_does_not_open_the_gate() {
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        let gate = Gate::new(TcpListener::bind("127.0.0.1:0").unwrap(), other.local_addr().unwrap()).unwrap();
        let _stray = TcpStream::connect(gate.listener.local_addr().unwrap()).unwrap();
        assert!(!gate.is_open());
    }
}
