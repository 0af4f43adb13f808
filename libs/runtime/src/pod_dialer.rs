//! Connects to the proxy of a pod at whichever port the network admits.
//!
//! Most NetworkPolicies admit only the ports of the application, and some admit only port 15006. The proxy accepts mutual
//! TLS at both. So the two ports race as the addresses of a host do in Happy Eyeballs (RFC 8305), and the winner goes
//! first the next time. That needs no knowledge of the policies, which each network plugin has its own kinds of.
//!
//! A plugin with HTTP policies, such as Cilium, accepts the connection itself and then rejects the TLS. So a winner counts
//! only once the pod's proxy has answered.

use std::{collections::HashSet, io, net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use futures_util::future::{Either, select};
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::{net::TcpStream, time::timeout};

use crate::network::Network;

/// How long the first port is tried alone. A round trip inside a cluster takes a few milliseconds at most.
const ATTEMPT_DELAY: Duration = Duration::from_millis(20);
/// How long a port may stay silent after the other port has refused. A policy may drop its packets, and the caller should
/// soon move on from a proxy that is down.
const AFTER_REFUSAL: Duration = Duration::from_millis(250);
/// The most winners that are remembered. Forgetting a winner costs one [`ATTEMPT_DELAY`].
const MAX_REMEMBERED: usize = 4096;

/// Opens the connections of one client, because policies tell clients apart.
#[derive(Debug, Default)]
pub struct PodDialer {
    /// The addresses of applications that have won their last race.
    winners: Winners,
}

type Winners = Arc<Mutex<HashSet<SocketAddr>>>;

/// The port that has won a race. If it is dropped without [`Winner::confirm`], the proxy's own port goes first next time.
#[derive(Debug, Default)]
#[must_use]
pub struct Winner(Option<(Winners, SocketAddr)>);

impl Winner {
    /// Returns true if it is a port of the application.
    #[must_use]
    pub fn needs_confirmation(&self) -> bool {
        self.0.is_some()
    }

    /// Remembers the port, because the pod's proxy has answered there.
    pub fn confirm(mut self) {
        let Some((winners, application)) = self.0.take() else { return };
        let mut winners = winners.lock();
        if winners.len() >= MAX_REMEMBERED {
            winners.clear();
        }
        winners.insert(application);
    }
}

impl Drop for Winner {
    fn drop(&mut self) {
        if let Some((winners, application)) = &self.0 {
            winners.lock().remove(application);
        }
    }
}

impl PodDialer {
    /// Connects to the proxy's own port, or to a captured port of the same pod. The caller must send its ClientHello at
    /// once.
    ///
    /// # Errors
    /// Fails if neither port accepts the connection. The caller limits the time for which both may be silent.
    pub async fn dial(
        &self,
        network: &Network,
        proxy: SocketAddr,
        application_port: u16,
    ) -> io::Result<(TcpStream, Winner)> {
        let application = SocketAddr::new(proxy.ip(), application_port);
        let to_proxy = async { network.socket_with_deferred_ack(proxy).await?.connect(proxy).await };
        let to_application = connect_with_deferred_ack(network, application);
        let has_won = self.winners.lock().contains(&application);
        let stream = if has_won { race(to_application, to_proxy).await } else { race(to_proxy, to_application).await }?;
        if stream.peer_addr()? == application {
            return Ok((stream, Winner(Some((Arc::clone(&self.winners), application)))));
        }
        self.winners.lock().remove(&application);
        Ok((stream, Winner::default()))
    }

    /// As [`Self::dial`], for a caller that cannot see the handshake. The winner counts at once.
    ///
    /// # Errors
    /// As [`Self::dial`].
    pub async fn connect(&self, network: &Network, proxy: SocketAddr, application_port: u16) -> io::Result<TcpStream> {
        let (stream, winner) = self.dial(network, proxy, application_port).await?;
        winner.confirm();
        Ok(stream)
    }
}

/// The server has the ClientHello as soon as it has the connection. So it need not wait for silent clients, whose server
/// may speak first.
async fn connect_with_deferred_ack(network: &Network, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = network.socket_with_deferred_ack(to).await?;
    // If the attempt loses the race, it ends with a reset, and the application sees no connection.
    SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
    let stream = socket.connect(to).await?;
    SockRef::from(&stream).set_linger(None)?;
    Ok(stream)
}

async fn race<T>(
    first: impl Future<Output = io::Result<T>>,
    second: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let mut first = pin!(first);
    let second = pin!(second);
    let (result, other) = match timeout(ATTEMPT_DELAY, first.as_mut()).await {
        Ok(result) => (result, Either::Right(second)),
        Err(_) => match select(first, second).await {
            Either::Left((result, second)) => (result, Either::Right(second)),
            Either::Right((result, first)) => (result, Either::Left(first)),
        },
    };
    match result {
        Ok(connected) => Ok(connected),
        Err(refusal) => timeout(AFTER_REFUSAL, other).await.unwrap_or(Err(refusal)),
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        net::{TcpListener, TcpSocket},
        time::Instant,
    };

    use super::*;

    async fn attempt(port: &str) -> io::Result<()> {
        match port {
            "open" => Ok(()),
            "rejected" => Err(io::ErrorKind::ConnectionRefused.into()),
            "dropped" => std::future::pending().await,
            _ => panic!("this port must not be tried"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_second_port_is_tried_only_if_the_first_is_closed() {
        for (first, second, connects, time) in [
            ("open", "untried", true, Duration::ZERO),
            ("rejected", "open", true, Duration::ZERO),
            ("dropped", "open", true, ATTEMPT_DELAY),
            ("rejected", "rejected", false, Duration::ZERO),
            ("rejected", "dropped", false, AFTER_REFUSAL),
            ("dropped", "rejected", false, ATTEMPT_DELAY + AFTER_REFUSAL),
        ] {
            let began = Instant::now();
            assert_eq!(race(attempt(first), attempt(second)).await.is_ok(), connects, "{first} {second}");
            assert_eq!(began.elapsed(), time, "{first} {second}");
        }
    }

    #[tokio::test]
    async fn the_winner_goes_first_until_it_loses_or_fails_a_handshake() {
        let proxy = TcpSocket::new_v4().unwrap();
        proxy.bind("127.71.0.9:0".parse().unwrap()).unwrap();
        let address = proxy.local_addr().unwrap();
        let application = TcpListener::bind("127.71.0.9:0").await.unwrap();
        let port = application.local_addr().unwrap().port();
        let dialer = PodDialer::default();
        let network = Network::default();
        let reached = async || dialer.connect(&network, address, port).await.unwrap().peer_addr().unwrap().port();
        assert_eq!(reached().await, port);
        drop(dialer.dial(&network, address, port).await.unwrap());
        assert!(dialer.winners.lock().is_empty());
        assert_eq!(reached().await, port);
        let _proxy = proxy.listen(8).unwrap();
        assert_eq!(reached().await, port);
        drop(application);
        assert_eq!(reached().await, address.port());
        assert!(dialer.winners.lock().is_empty());
    }
}
