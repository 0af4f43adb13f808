//! TCP keepalive for the connections of proxies and gateways inside a cluster.
//!
//! The probes of an application end at its proxy, whose kernel always answers them. So each further hop has to notice a
//! vanished peer itself. No probe crosses a link between clusters, so an outage of that link ends nothing here.

use std::{os::fd::AsFd, time::Duration};

use socket2::{SockRef, TcpKeepalive};

/// Ends an idle connection 45 s after its peer was last heard. `TCP_USER_TIMEOUT` stays unset, because Linux would also end
/// a connection whose reader only pauses.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(15)).with_interval(Duration::from_secs(5)).with_retries(6);

/// Turns keepalive on, unless the socket has a setting of its own. The connections of a listener inherit it.
pub fn enable(socket: &impl AsFd) {
    let socket = SockRef::from(socket);
    if matches!(socket.keepalive(), Ok(false))
        && let Err(error) = socket.set_tcp_keepalive(&KEEPALIVE)
    {
        tracing::debug!(%error, "cannot turn TCP keepalive on");
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn connections_inherit_keepalive_and_keep_a_setting_of_their_own() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        enable(&listener);
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        let socket = SockRef::from(&accepted);
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap().as_secs(), 15);
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(Duration::from_secs(300))).unwrap();
        enable(&accepted);
        assert_eq!(socket.tcp_keepalive_time().unwrap().as_secs(), 300);
    }
}
