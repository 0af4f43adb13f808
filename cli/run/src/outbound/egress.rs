//! Opens connections to other hosts. The sidecar is asked each time, and takes the connection if `REGISTRY_ONLY` binds the
//! program. Otherwise the relay connects by itself, so that such a connection does not depend on the mesh.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

use super::sidecar::{Offer, Sidecar, across_restart};

/// How long a sidecar that hangs delays a program that may call any host.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// An offer of this address only asks what the sidecar would do.
const POLICY_QUERY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The way of one program out of the mesh.
pub(super) struct Egress {
    sidecar: Sidecar,
    /// The sidecar's last answer, which holds while the sidecar is away.
    allows_any: AtomicBool,
}

impl Egress {
    pub(super) fn start(sidecar: Sidecar) -> Arc<Self> {
        let egress = Arc::new(Self { sidecar, allows_any: AtomicBool::new(false) });
        tokio::spawn(Self::follow_policy(Arc::downgrade(&egress)));
        egress
    }

    /// Keeps the last answer fresh. Otherwise a program that rarely calls out would escape a newer `REGISTRY_ONLY` while
    /// the sidecar is away.
    async fn follow_policy(egress: Weak<Self>) {
        while let Some(egress) = egress.upgrade() {
            let _ = timeout(REFRESH_INTERVAL, across_restart(|| egress.offer(POLICY_QUERY))).await;
            sleep(REFRESH_INTERVAL).await;
        }
    }

    pub(super) async fn connect(&self, to: SocketAddr) -> io::Result<TcpStream> {
        if self.is_exempt(to) {
            return TcpStream::connect(to).await;
        }
        let offer = if self.allows_any.load(Ordering::Relaxed) {
            timeout(ANSWER_TIMEOUT, self.offer(to)).await.ok().and_then(Result::ok).unwrap_or(Offer::Declined)
        } else {
            across_restart(|| self.offer(to)).await?
        };
        match offer {
            Offer::Taken(stream) => Ok(stream),
            Offer::Declined => TcpStream::connect(to).await,
        }
    }

    /// Returns true if a connection must pass [`Self::connect`], because the program may not call any host.
    pub(super) async fn is_restricted(&self, to: SocketAddr) -> bool {
        if self.is_exempt(to) {
            return false;
        }
        let _ = timeout(ANSWER_TIMEOUT, self.offer(POLICY_QUERY)).await;
        !self.allows_any.load(Ordering::Relaxed)
    }

    /// As in a pod, the policy does not apply to localhost and to the workload's own address.
    fn is_exempt(&self, to: SocketAddr) -> bool {
        to.ip().is_loopback() || to.ip().is_unspecified() || to.ip() == self.sidecar.0
    }

    async fn offer(&self, to: SocketAddr) -> io::Result<Offer> {
        let offer = self.sidecar.offer(to).await?;
        self.allows_any.store(matches!(offer, Offer::Declined), Ordering::Relaxed);
        Ok(offer)
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::ports;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    #[tokio::test]
    async fn a_restriction_that_the_program_has_not_met_holds_while_the_sidecar_is_away() {
        let address = IpAddr::from([127, 253, 65, 1]);
        let sidecar = TcpListener::bind((address, ports::EXPLICIT_PROXY)).await.unwrap();
        let egress = Egress::start(Sidecar(address));
        for status in [421, 200] {
            let (mut question, _) = sidecar.accept().await.unwrap();
            question.write_all(format!("HTTP/1.1 {status} \r\n\r\n").as_bytes()).await.unwrap();
            question.read_to_end(&mut vec![]).await.unwrap();
        }
        drop(sidecar);
        assert!(egress.is_restricted(([192, 0, 2, 1], 443).into()).await);
    }
}
