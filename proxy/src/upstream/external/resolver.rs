//! Resolves the hosts of endpoints by the workload's resolver. Only hosts that are called are looked up. Requests do not wait
//! for a host that is in use, and its last addresses stay while DNS fails.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use isthmus_runtime::network::Network;
use parking_lot::Mutex;

use crate::clock::now;

/// The age at which addresses are looked up again. The system's resolver does not tell their TTL.
const REFRESH_AFTER: Duration = Duration::from_secs(5);
/// After this time without a lookup, a connection waits for a new one.
const MAX_AGE: Duration = Duration::from_secs(60);
/// The most hosts that are kept. With `DYNAMIC_DNS`, clients choose them.
const MAX_HOSTS: usize = 1024;
/// The most addresses of a host.
const MAX_ADDRESSES: usize = 64;

type Addresses = Arc<[IpAddr]>;
type Lookup = Shared<BoxFuture<'static, Result<Addresses, String>>>;

/// The last lookup of a host, which may be running.
#[derive(Clone)]
struct Entry {
    began: Duration,
    lookup: Lookup,
    /// What serves while it runs.
    recent: Option<Addresses>,
}

/// The addresses of the hosts that were called lately. All workers share it.
pub(crate) struct Resolver {
    hosts: Mutex<HashMap<String, Entry>>,
    look_up: Box<dyn Fn(String) -> BoxFuture<'static, io::Result<Vec<IpAddr>>> + Send + Sync>,
}

impl Resolver {
    pub(crate) fn new(network: Network) -> Self {
        let look_up = move |host: String| {
            let network = network.clone();
            async move { Ok(network.resolve(&host, 0).await?.iter().map(SocketAddr::ip).collect()) }
        };
        Self { hosts: Mutex::default(), look_up: Box::new(move |host| look_up(host).boxed()) }
    }

    /// Returns the addresses of a host if they are known.
    pub(crate) fn known(&self, host: &str) -> Option<Addresses> {
        self.entry(host, now()).ok()?.known()
    }

    /// Returns the addresses of a host.
    pub(crate) async fn resolve(&self, host: &str) -> Result<Addresses, String> {
        let entry = self.entry(host, now())?;
        match entry.known() {
            Some(addresses) => Ok(addresses),
            None => entry.lookup.await,
        }
    }

    /// Returns the entry of a host, and begins a lookup if one is due.
    fn entry(&self, host: &str, now: Duration) -> Result<Entry, String> {
        let mut hosts = self.hosts.lock();
        let age = |entry: &Entry| now.saturating_sub(entry.began);
        let old = hosts.get(host).cloned();
        match old {
            Some(entry) if age(&entry) < REFRESH_AFTER || entry.lookup.peek().is_none() => return Ok(entry),
            None if hosts.len() >= MAX_HOSTS => {
                let finished = hosts.iter().filter(|(_, entry)| entry.lookup.peek().is_some());
                let oldest = finished.min_by_key(|(_, entry)| entry.began).map(|(host, _)| host.clone());
                hosts.remove(&oldest.ok_or_else(|| format!("{MAX_HOSTS} DNS lookups are running already"))?);
            }
            _ => {}
        }
        let last = old.as_ref().and_then(Entry::known);
        let recent = last.clone().filter(|_| old.is_some_and(|old| age(&old) < MAX_AGE));
        let lookup = (self.look_up)(host.to_owned()).map(|found| match found {
            Ok(addresses) => Ok(addresses.into_iter().take(MAX_ADDRESSES).collect()),
            Err(_) => last.ok_or_else(|| "DNS has no address for it".to_owned()),
        });
        let entry = Entry { began: now, lookup: lookup.boxed().shared(), recent };
        tokio::spawn(entry.lookup.clone());
        hosts.insert(host.to_owned(), entry.clone());
        Ok(entry)
    }
}

impl Entry {
    fn known(&self) -> Option<Addresses> {
        self.lookup.peek().map_or_else(|| self.recent.clone(), |result| result.clone().ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a resolver whose lookups find 192.0.2.N for each N in turn, and then fail.
    fn answering(octets: &'static [u8]) -> Resolver {
        let octets = Mutex::new(octets.iter());
        let look_up = move |_| {
            let found = octets.lock().next().map(|octet| vec![[192, 0, 2, *octet].into()]);
            std::future::ready(found.ok_or(io::ErrorKind::NotFound.into())).boxed()
        };
        Resolver { hosts: Mutex::default(), look_up: Box::new(look_up) }
    }

    #[tokio::test]
    async fn recent_addresses_serve_during_a_lookup_and_stay_if_it_fails() {
        let resolver = answering(&[1, 2, 3]);
        let address = |octet| Addresses::from([[192, 0, 2, octet].into()]);
        for (seconds, at_once, after) in [(0, None, 1), (4, Some(1), 1), (5, Some(1), 2), (99, None, 3), (999, None, 3)]
        {
            let entry = resolver.entry("a.test", Duration::from_secs(seconds)).unwrap();
            assert_eq!((entry.known(), entry.lookup.await), (at_once.map(address), Ok(address(after))), "{seconds}");
        }
    }

    #[tokio::test]
    async fn the_hosts_that_clients_choose_are_bounded() {
        let resolver = answering(&[]);
        for index in 0..MAX_HOSTS + 10 {
            assert!(resolver.resolve(&format!("{index}.test")).await.unwrap_err().contains("no address"));
        }
        assert_eq!(resolver.hosts.lock().len(), MAX_HOSTS);
    }
}
