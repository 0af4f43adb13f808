//! Has the capture rules refuse the application's connections to pods that are down.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    rc::Rc,
    time::Duration,
};

use isthmus_mesh::interception::{REFUSAL_LIFETIME, Signal};
use socket2::SockRef;
use tokio::time::{Instant, sleep, sleep_until};

use crate::worker::{Shared, Worker};

/// The most addresses and ports of each family that are refused.
const MAX_REFUSED: usize = 4096;
/// The least time between two updates, because the snapshot of a large mesh changes all the time.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
/// The port of the signal that tests for the rules.
const DISCARD_PORT: u16 = 9;

/// Returns true if the application's traffic is captured. Otherwise each pod has a listener, which closes.
pub(super) fn are_needed(shared: &Shared) -> bool {
    shared.config.capture.is_some() || shared.network().is_of_pod()
}

/// Refuses addresses before their findings are published.
pub(super) async fn begin(shared: &Shared, addresses: &BTreeSet<SocketAddr>) {
    // `renew` reports a failure.
    let _ = send(shared, Signal::Refuse, addresses).await;
}

/// Keeps the refusals in line with the findings of the probes, until the worker ends.
pub(super) async fn renew(worker: Rc<Worker>) {
    let shared = &worker.shared;
    let mut findings = shared.pod_health.findings.subscribe();
    let mut down_addresses = shared.pod_health.down_addresses.subscribe();
    let mut changes = shared.changes();
    let mut refused = BTreeSet::new();
    let mut renewal = Instant::now();
    let mut has_warned = false;
    loop {
        let dead = dead_addresses(shared);
        if dead != refused || renewal <= Instant::now() {
            let admitted = send(shared, Signal::Admit, &(&refused - &dead)).await;
            if let Err(error) = send(shared, Signal::Refuse, &dead).await.and(admitted)
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(%error, "connections to pods that are down get a reset instead of a refusal");
            }
            refused = dead;
            renewal = Instant::now() + REFUSAL_LIFETIME / 3;
        }
        sleep(MIN_INTERVAL).await;
        let calls_pods = !findings.borrow().is_empty();
        tokio::select! {
            _ = findings.changed() => {}
            _ = down_addresses.changed() => {}
            Ok(()) = changes.changed(), if calls_pods => {}
            () = sleep_until(renewal), if !refused.is_empty() => {}
        }
    }
}

fn dead_addresses(shared: &Shared) -> BTreeSet<SocketAddr> {
    let snapshot = shared.snapshot.load();
    let mut dead = shared.pod_health.down_addresses.borrow().clone();
    for (service, found) in shared.pod_health.findings.borrow().iter() {
        dead.extend(snapshot.dead_addresses(service, &found.ports, &found.down));
    }
    dead
}

async fn send(shared: &Shared, signal: Signal, addresses: &BTreeSet<SocketAddr>) -> io::Result<()> {
    if addresses.is_empty() {
        return Ok(());
    }
    let bind = |any: IpAddr| shared.network().bind_udp(SocketAddr::new(any, 0));
    let ipv4 = bind(Ipv4Addr::UNSPECIFIED.into()).await?;
    ipv4.set_ttl(signal as u32)?;
    // The rules drop a signal, which fails the call. Without them, no signal must leave the pod.
    if ipv4.send_to(&[], (Ipv4Addr::LOCALHOST, DISCARD_PORT)).await.is_ok() {
        return Err(io::Error::other("the pod lacks the nftables table isthmus-refusals"));
    }
    for address in addresses.iter().filter(|address| address.is_ipv4()).take(MAX_REFUSED) {
        let _ = ipv4.send_to(&[], address).await;
    }
    if addresses.iter().any(SocketAddr::is_ipv6) {
        let ipv6 = bind(Ipv6Addr::UNSPECIFIED.into()).await?;
        SockRef::from(&ipv6).set_unicast_hops_v6(signal as u32)?;
        for address in addresses.iter().filter(|address| address.is_ipv6()).take(MAX_REFUSED) {
            let _ = ipv6.send_to(&[], address).await;
        }
    }
    Ok(())
}
