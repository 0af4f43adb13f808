//! The bytes that the clients of a cluster have exchanged with other clusters in the last hour. Beyond a limit, the
//! smallest transfers lose their names, so that sums stay right.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
};

use prost::Message;

use super::part::{Content, InvalidSummary, OTHER, require};

/// The transfers that a summary names. As many again keep their cluster.
const MAX_NAMED: usize = 200;
/// The same for each period of the ledger.
const MAX_NAMED_IN_PERIOD: usize = 1000;
const PERIOD_MS: u64 = 300_000;
/// The complete periods that are kept beside the current one.
const PERIODS: u64 = 12;
/// The length of a namespace and a service account.
const MAX_NAME: usize = 63 + 1 + 253;

/// Bytes, and those among them that crossed borders. Volumes add up.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Volume {
    /// From callers to services.
    #[prost(uint64, tag = "1")]
    pub sent: u64,
    /// From services to callers.
    #[prost(uint64, tag = "2")]
    pub received: u64,
    /// Those of both that went to another region.
    #[prost(uint64, tag = "3")]
    pub cross_region: u64,
    /// Those that crossed zones between the caller and its gateway.
    #[prost(uint64, tag = "4")]
    pub at_caller: u64,
    /// Those that crossed zones between two gateways in one region.
    #[prost(uint64, tag = "5")]
    pub on_link: u64,
    /// Those that crossed zones between the remote gateway and the endpoint.
    #[prost(uint64, tag = "6")]
    pub at_server: u64,
    /// Those that crossed zones at least once.
    #[prost(uint64, tag = "7")]
    pub cross_zone: u64,
    /// Those of which that is not known.
    #[prost(uint64, tag = "8")]
    pub unknown_zone: u64,
}

impl Volume {
    /// Returns the bytes in both directions.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.sent.saturating_add(self.received)
    }

    pub(crate) fn add(&mut self, more: &Self) {
        self.sent = self.sent.saturating_add(more.sent);
        self.received = self.received.saturating_add(more.received);
        self.cross_region = self.cross_region.saturating_add(more.cross_region);
        self.at_caller = self.at_caller.saturating_add(more.at_caller);
        self.on_link = self.on_link.saturating_add(more.on_link);
        self.at_server = self.at_server.saturating_add(more.at_server);
        self.cross_zone = self.cross_zone.saturating_add(more.cross_zone);
        self.unknown_zone = self.unknown_zone.saturating_add(more.unknown_zone);
    }
}

/// The names of a transfer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct TransferKey {
    /// The client's `namespace/service account`.
    #[prost(string, tag = "1")]
    pub caller: String,
    /// The service that it calls.
    #[prost(string, tag = "2")]
    pub service: String,
    /// The cluster that serves it.
    #[prost(string, tag = "3")]
    pub cluster: String,
}

impl TransferKey {
    fn other(cluster: &str) -> Self {
        Self { caller: OTHER.into(), service: OTHER.into(), cluster: cluster.into() }
    }

    fn is_valid(&self) -> bool {
        let is_name = |name: &String| name.len() <= MAX_NAME && name.bytes().all(|byte| byte.is_ascii_graphic());
        [&self.caller, &self.service, &self.cluster].into_iter().all(is_name)
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Transfer {
    #[prost(message, required, tag = "1")]
    pub(crate) key: TransferKey,
    #[prost(message, required, tag = "2")]
    pub(crate) volume: Volume,
}

/// The transfers of a cluster's clients.
#[derive(Clone, PartialEq, Message)]
pub struct Transfers {
    /// The time that they cover.
    #[prost(uint64, tag = "1")]
    pub(crate) window_ms: u64,
    /// What the cluster's tunnels have sent besides the bytes of streams.
    #[prost(message, required, tag = "2")]
    pub(crate) overhead: Volume,
    #[prost(message, repeated, tag = "3")]
    pub(crate) rows: Vec<Transfer>,
}

impl Content for Transfers {
    // This is what the other parts leave of the size that members of earlier releases accept.
    const MAX_SIZE: usize = 7_900;

    fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, InvalidSummary> {
        let transfers = Self::decode(bytes)?;
        require(transfers.rows.len() <= 2 * MAX_NAMED + 1, "the number of transfers")?;
        require(transfers.rows.iter().all(|row| row.key.is_valid()), "a transfer's name")?;
        Ok(transfers)
    }

    fn shrink(&mut self) {
        let kept = largest(self.rows.iter().map(|row| (&row.key, &row.volume)), self.rows.len() * 2 / 5);
        self.rows = to_rows(kept);
    }
}

type Table = BTreeMap<TransferKey, Volume>;

fn to_rows(table: Table) -> Vec<Transfer> {
    table.into_iter().map(|(key, volume)| Transfer { key, volume }).collect()
}

/// Sums up equal keys. The `limit` largest sums keep their names, and up to `limit` further rows keep their cluster.
fn largest<'a>(rows: impl Iterator<Item = (&'a TransferKey, &'a Volume)>, limit: usize) -> Table {
    let mut sums = BTreeMap::<_, Volume>::new();
    rows.for_each(|(key, volume)| sums.entry(key).or_default().add(volume));
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, volume)| Reverse(volume.total()));
    let mut table = Table::new();
    for (key, volume) in sums {
        let mut key = if table.len() < limit { key.clone() } else { TransferKey::other(&key.cluster) };
        if table.len() >= 2 * limit && !table.contains_key(&key) {
            key = TransferKey::other(OTHER);
        }
        table.entry(key).or_default().add(&volume);
    }
    table
}

#[derive(Debug, Default)]
struct Period {
    number: u64,
    table: Table,
    overhead: Volume,
}

/// Sums up what the gateways report. Times are milliseconds since the ledger began.
#[derive(Debug, Default)]
pub struct Ledger {
    current: Period,
    /// Oldest first.
    earlier: VecDeque<Period>,
}

impl Ledger {
    /// Adds bytes of a caller.
    pub fn add(&mut self, key: TransferKey, volume: &Volume) {
        // Other clusters would reject the whole summary for one invalid name.
        let key = if key.is_valid() { key } else { TransferKey::other(OTHER) };
        let table = &mut self.current.table;
        table.entry(key).or_default().add(volume);
        if table.len() > 4 * MAX_NAMED_IN_PERIOD {
            *table = largest(table.iter(), MAX_NAMED_IN_PERIOD);
        }
    }

    /// Adds bytes of the mesh itself.
    pub fn add_overhead(&mut self, volume: &Volume) {
        self.current.overhead.add(volume);
    }

    /// Forgets the periods that ended more than an hour ago, and returns the sum of the others.
    pub fn advance(&mut self, now_ms: u64) -> Transfers {
        let number = now_ms / PERIOD_MS;
        if number != self.current.number {
            let ended = std::mem::replace(&mut self.current, Period { number, ..Period::default() });
            self.earlier.push_back(Period { table: largest(ended.table.iter(), MAX_NAMED_IN_PERIOD), ..ended });
        }
        let first = number.saturating_sub(PERIODS);
        self.earlier.retain(|period| period.number >= first);
        let periods = || self.earlier.iter().chain([&self.current]);
        let mut overhead = Volume::default();
        periods().for_each(|period| overhead.add(&period.overhead));
        let rows = to_rows(largest(periods().flat_map(|period| &period.table), MAX_NAMED));
        Transfers { window_ms: now_ms - first * PERIOD_MS, overhead, rows }
    }
}
