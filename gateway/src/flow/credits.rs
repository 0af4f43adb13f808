//! The credit that the peer of a tunnel has granted to each of its streams.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
};

use isthmus_wire::tunnel::Credit;
use parking_lot::Mutex;
use tokio::sync::Notify;

type Accounts = Arc<Mutex<HashMap<u64, Arc<Account>>>>;

/// The credit of all open streams of a tunnel.
#[derive(Debug)]
pub struct Credits {
    accounts: Accounts,
    next_id: AtomicU64,
}

#[derive(Debug, Default)]
struct Account {
    /// It is negative while the first bytes of a stream wait for its window.
    bytes: AtomicI64,
    end_received: AtomicBool,
    changed: Notify,
}

/// The credit of one stream. The tunnel forgets the stream when this is dropped.
#[derive(Debug)]
pub struct SendCredit {
    id: u64,
    account: Arc<Account>,
    accounts: Accounts,
}

impl Credits {
    /// Creates the credits of a tunnel that this gateway has dialled, or accepted.
    #[must_use]
    pub fn new(dialled: bool) -> Self {
        Self { accounts: Accounts::default(), next_id: AtomicU64::new(u64::from(!dialled)) }
    }

    /// Adds a stream that this gateway opens.
    #[must_use]
    pub fn open(&self) -> SendCredit {
        let id = self.next_id.fetch_add(2, Ordering::Relaxed);
        let account = Arc::<Account>::default();
        self.accounts.lock().insert(id, Arc::clone(&account));
        SendCredit { id, account, accounts: Arc::clone(&self.accounts) }
    }

    /// Adds a stream that the peer opened. Returns `None` if the id is in use, or is not the peer's to choose.
    #[must_use]
    pub fn accept(&self, id: u64) -> Option<SendCredit> {
        let is_peers = id % 2 != self.next_id.load(Ordering::Relaxed) % 2;
        match self.accounts.lock().entry(id) {
            Entry::Vacant(entry) if is_peers => {
                let account = Arc::clone(entry.insert(Arc::default()));
                Some(SendCredit { id, account, accounts: Arc::clone(&self.accounts) })
            }
            _ => None,
        }
    }

    /// Applies a message of the peer. Its stream may have ended meanwhile.
    pub fn apply(&self, credit: &Credit) {
        if let Some(account) = self.accounts.lock().get(&credit.stream_id) {
            account.end_received.fetch_or(credit.end_received, Ordering::Relaxed);
            account.grant(credit.bytes);
        }
    }
}

impl Account {
    fn grant(&self, bytes: u32) {
        self.bytes.fetch_add(i64::from(bytes), Ordering::Relaxed);
        self.changed.notify_one();
    }
}

impl SendCredit {
    /// Returns the id of the stream.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Adds the first window, which the header or its answer carries.
    pub fn grant(&self, bytes: u32) {
        self.account.grant(bytes);
    }

    /// Returns the bytes that may be sent now.
    #[must_use]
    pub fn available(&self) -> usize {
        usize::try_from(self.account.bytes.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// Records that `bytes` were sent.
    pub fn spend(&self, bytes: usize) {
        self.account.bytes.fetch_sub(i64::try_from(bytes).unwrap_or(i64::MAX), Ordering::Relaxed);
    }

    /// Ends when bytes may be sent.
    pub async fn granted(&self) {
        while self.available() == 0 {
            self.account.changed.notified().await;
        }
    }

    /// Ends when the peer has confirmed that it received the end of the stream.
    pub async fn end_received(&self) {
        while !self.account.end_received.load(Ordering::Relaxed) {
            self.account.changed.notified().await;
        }
    }
}

impl Drop for SendCredit {
    fn drop(&mut self) {
        self.accounts.lock().remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_cannot_take_the_id_of_another_stream() {
        let credits = Credits::new(true);
        let ours = credits.open();
        let theirs = credits.accept(1).unwrap();
        assert!(credits.accept(1).is_none() && credits.accept(ours.id()).is_none() && credits.accept(2).is_none());
        ours.spend(10);
        credits.apply(&Credit { stream_id: ours.id(), bytes: 25, end_received: false });
        assert_eq!((ours.available(), theirs.available()), (15, 0));
        drop(theirs);
        assert!(credits.accept(1).is_some());
    }
}
