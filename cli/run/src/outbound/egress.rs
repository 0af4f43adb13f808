//! Opens connections to other hosts. The sidecar is asked each time, and takes the connection if `REGISTRY_ONLY` binds the
//! program. Otherwise the relay connects by itself, so that such a connection does not depend on the mesh.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{net::TcpStream, time::timeout};

use super::sidecar::{Offer, Sidecar, across_restart};

/// How long a sidecar that hangs delays a program that may call any host.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The way of one program out of the mesh.
pub(super) struct Egress {
    sidecar: Sidecar,
    /// The sidecar's last answer, which holds while the sidecar is away.
    allows_any: AtomicBool,
}

impl Egress {
    /// Asks for a first answer at once, because the sidecar may be killed before the program calls another host.
    pub(super) fn start(sidecar: Sidecar) -> Arc<Self> {
        let egress = Arc::new(Self { sidecar, allows_any: AtomicBool::new(false) });
        let asking = Arc::clone(&egress);
        tokio::spawn(async move { drop(across_restart(|| asking.offer((Ipv4Addr::UNSPECIFIED, 0).into())).await) });
        egress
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
        let _ = timeout(ANSWER_TIMEOUT, self.offer((Ipv4Addr::UNSPECIFIED, 0).into())).await;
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
