//! Counts the requests and connections for each host of an ingress. The names are those of its Gateways and routes, so
//! clients cannot add any.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use isthmus_mesh::request::ingress::{Address, serving};
use parking_lot::Mutex;

use crate::tls::servers::Table;

/// A host counts as visited for this long.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
/// A smaller relative change of a rate is ignored, so that steady traffic causes no new reports.
const RATE_TOLERANCE: f64 = 0.1;

/// The visitors of all hosts.
#[derive(Default)]
pub(crate) struct Visitors(Mutex<BTreeMap<String, Visits>>);

#[derive(Default)]
struct Visits {
    count: Arc<AtomicU64>,
    rate: f64,
    idle: Duration,
}

/// The counter that a connection has used last. It spares most requests the look-up and the lock.
#[derive(Default)]
pub(crate) struct LastVisit {
    host: String,
    /// The address of the table in which the host was looked up.
    table: usize,
    count: Option<Arc<AtomicU64>>,
}

impl Visitors {
    /// Counts a request or a connection for `host` at a listener.
    pub(crate) fn count(&self, table: &Table, address: Address, host: &str, last: &mut LastVisit) {
        let current = std::ptr::from_ref(table).addr();
        if last.table != current || last.host != host {
            let name = table.ports.get(&address).and_then(|port| serving::name_at(&port.listener, host));
            let count = name.map(|name| Arc::clone(&self.0.lock().entry(name).or_default().count));
            *last = LastVisit { host: host.to_owned(), table: current, count };
        }
        if let Some(count) = &last.count {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the visits a second of each visited host. `elapsed` is the time since the last call.
    pub(crate) fn take_rates(&self, elapsed: Duration) -> BTreeMap<String, f64> {
        let mut hosts = self.0.lock();
        hosts.retain(|_, visits| {
            let count = visits.count.swap(0, Ordering::Relaxed);
            let rate = count as f64 / elapsed.as_secs_f64();
            if (rate - visits.rate).abs() > visits.rate * RATE_TOLERANCE {
                visits.rate = (rate * 100.0).round() / 100.0;
            }
            visits.idle = if count == 0 { visits.idle + elapsed } else { Duration::ZERO };
            visits.idle < RETENTION || Arc::strong_count(&visits.count) > 1
        });
        hosts.iter().map(|(name, visits)| (name.clone(), visits.rate)).collect()
    }
}
