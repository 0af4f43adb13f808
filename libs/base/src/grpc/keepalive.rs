//! How a peer that disappeared is noticed. A client always sends HTTP/2 pings; a server has a choice.

use std::{io, time::Duration};

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

/// A peer that disappeared is noticed after the interval and the timeout together.
pub(super) const PING_INTERVAL: Duration = Duration::from_secs(2);
pub(super) const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval of pings beside TCP keepalive. They find a process that is frozen while its kernel answers.
const RARE_PING_INTERVAL: Duration = Duration::from_secs(20);
/// The silence after which TCP probes a client. It is longer than the interval of the client's pings.
const TCP_IDLE_TIME: Duration = Duration::from_secs(3);
const TCP_PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// How a server notices that a client has disappeared. Both take the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keepalive {
    /// By HTTP/2 pings, which also pass through gateways.
    Ping,
    /// By TCP keepalive, which costs nothing while the client sends its own pings. It is for servers with many clients that
    /// connect directly.
    Tcp,
}

impl Keepalive {
    pub(super) fn ping_interval(self) -> Duration {
        match self {
            Self::Ping => PING_INTERVAL,
            Self::Tcp => RARE_PING_INTERVAL,
        }
    }

    /// Sets the options of an accepted connection.
    pub(super) fn configure(self, stream: &TcpStream) -> io::Result<()> {
        if self == Self::Ping {
            return Ok(());
        }
        let socket = SockRef::from(stream);
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(TCP_IDLE_TIME).with_interval(TCP_PROBE_INTERVAL))?;
        // This ends the probes, and also limits data that the client does not acknowledge.
        #[cfg(target_os = "linux")]
        socket.set_tcp_user_timeout(Some(PING_INTERVAL + PING_TIMEOUT))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tcp_probes_only_a_client_that_misses_a_ping_and_gives_up_as_soon_as_pings_would() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        Keepalive::Tcp.configure(&stream).unwrap();
        let socket = SockRef::from(&stream);
        let idle = socket.tcp_keepalive_time().unwrap();
        let limit = socket.tcp_user_timeout().unwrap().unwrap();
        assert!(socket.keepalive().unwrap() && PING_INTERVAL < idle && idle < limit);
        assert_eq!(limit, PING_INTERVAL + PING_TIMEOUT);
    }
}
