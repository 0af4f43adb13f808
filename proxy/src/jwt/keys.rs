//! The key sets of a proxy, and when they are fetched: at once, at intervals, and when a token names an unknown key.
//! A set lives as long as a rule has its source, so it outlasts changes of the configuration.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use isthmus_mesh::jwt::{Key, KeySource, parse_key_set};
use isthmus_runtime::backoff::Backoff;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

use crate::clock::now;

/// The longest time between two fetches, and so the time for which a withdrawn key still counts. Envoy has the same.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// The shortest time between two fetches that tokens cause. Anybody can send a token.
const DEMAND_INTERVAL: Duration = Duration::from_secs(5);
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_secs(60);
/// A source is reported after so many failures in a row. Its server may start together with the proxy.
const REPORTED_FAILURES: u32 = 3;
/// How long keys serve while their server fails, as in Istio.
const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 3600);

/// The key sets that rules use.
#[derive(Default)]
pub struct KeyStore {
    remote: Mutex<HashMap<KeySource, Weak<Keys>>>,
    /// The sets whose fetching has not begun.
    added: Mutex<Vec<(KeySource, Weak<Keys>)>>,
    has_added: Notify,
    paused: tokio::sync::Mutex<()>,
}

impl KeyStore {
    pub(super) fn keys(&self, source: &KeySource, timeout: Duration) -> Arc<Keys> {
        if let KeySource::Jwks(json) = source {
            let set = Some(parse_key_set(json.as_bytes()).unwrap_or_default().into());
            return Arc::new(Keys(watch::Sender::new(State { set, next_demand: Duration::MAX, ..State::default() })));
        }
        let mut remote = self.remote.lock();
        if let Some(keys) = remote.get(source).and_then(Weak::upgrade) {
            keys.0.send_modify(|state| state.timeout = timeout);
            return keys;
        }
        let keys = Arc::new(Keys(watch::Sender::new(State { timeout, is_fetching: true, ..State::default() })));
        remote.retain(|_, keys| keys.strong_count() > 0);
        remote.insert(source.clone(), Arc::downgrade(&keys));
        self.added.lock().push((source.clone(), Arc::downgrade(&keys)));
        self.has_added.notify_one();
        keys
    }

    /// Returns the sources that keep failing, each with true if its last keys still serve.
    pub(crate) fn failing(&self) -> Vec<(KeySource, bool)> {
        let remote = self.remote.lock();
        let failing = remote.iter().filter_map(|(source, keys)| {
            let keys = keys.upgrade()?;
            let state = keys.0.borrow();
            (state.failures >= REPORTED_FAILURES).then(|| (source.clone(), state.set.is_some()))
        });
        failing.collect()
    }

    /// Delays the first fetch of new sets until the guard is dropped.
    pub(crate) async fn pause(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.paused.lock().await
    }

    /// Keeps all sets up to date by `fetch`, which gets a time limit. It never returns.
    pub(crate) async fn keep_fresh(&self, fetch: impl AsyncFn(&KeySource, Duration) -> Result<Vec<Key>, String>) {
        let mut running = FuturesUnordered::new();
        loop {
            let added = std::mem::take(&mut *self.added.lock());
            drop(self.paused.lock().await);
            running.extend(added.into_iter().map(|(source, keys)| follow(source, keys, &fetch)));
            tokio::select! {
                () = self.has_added.notified() => {}
                Some(_) = running.next() => {}
            }
        }
    }
}

/// Fetches one set until no rule uses it.
async fn follow(
    source: KeySource,
    keys: Weak<Keys>,
    fetch: &impl AsyncFn(&KeySource, Duration) -> Result<Vec<Key>, String>,
) -> Option<()> {
    let mut changes = keys.upgrade()?.0.subscribe();
    let (mut retries, mut last_error) = (Backoff::new(FIRST_RETRY, LONGEST_RETRY), None);
    loop {
        keys.upgrade()?.0.send_modify(|state| state.is_fetching = true);
        let limit = changes.borrow().timeout;
        let fetched = fetch(&source, limit).await;
        let error = fetched.as_ref().err().cloned();
        keys.upgrade()?.0.send_modify(|state| state.finish(fetched.ok(), now()));
        let has_keys = changes.borrow().set.is_some();
        match &error {
            _ if error == last_error => {}
            Some(error) if has_keys => tracing::warn!(%source, error, "cannot fetch JWT keys; the last ones stay"),
            Some(error) => tracing::warn!(%source, error, "cannot fetch JWT keys; tokens that need them are refused"),
            None => {
                retries.reset();
                tracing::info!(%source, "JWT keys are fetched again");
            }
        }
        // Proxies get a new rule at the same moment, and should not stay in step.
        let pause =
            if error.is_some() { retries.next() } else { REFRESH_INTERVAL.mul_f64(1.0 - fastrand::f64() / 5.0) };
        last_error = error;
        let _ = timeout(pause, changes.wait_for(|state| state.is_fetching)).await;
    }
}

/// The keys of one source.
pub(super) struct Keys(watch::Sender<State>);

impl Keys {
    /// Returns the keys with a number that changes with them.
    pub(super) fn current(&self) -> Option<(Arc<[Key]>, u64)> {
        let state = self.0.borrow();
        Some((state.set.clone()?, state.version))
    }

    /// Waits for the running fetch, or for a new one if it is allowed.
    pub(super) async fn refetch(&self) {
        self.0.send_if_modified(|state| state.demand(now()));
        let limit = self.0.borrow().timeout;
        let _ = timeout(limit, self.0.subscribe().wait_for(|state| !state.is_fetching)).await;
    }
}

#[derive(Default)]
struct State {
    set: Option<Arc<[Key]>>,
    version: u64,
    fetched_at: Duration,
    timeout: Duration,
    is_fetching: bool,
    /// The fetches that have failed since the last success.
    failures: u32,
    /// From when a token may cause a fetch.
    next_demand: Duration,
}

impl State {
    /// Returns true if a fetch must begin for a token.
    fn demand(&mut self, now: Duration) -> bool {
        let begins = !self.is_fetching && now >= self.next_demand;
        if begins {
            (self.is_fetching, self.next_demand) = (true, now + DEMAND_INTERVAL);
        }
        begins
    }

    fn finish(&mut self, fetched: Option<Vec<Key>>, now: Duration) {
        self.is_fetching = false;
        self.failures = if fetched.is_some() { 0 } else { self.failures.saturating_add(1) };
        if let Some(keys) = fetched {
            self.version += u64::from(self.set.as_deref() != Some(&keys));
            (self.set, self.fetched_at) = (Some(keys.into()), now);
        } else if now.saturating_sub(self.fetched_at) > MAX_AGE {
            self.set = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_unknown_keys_causes_one_fetch_in_each_interval() {
        let mut state = State::default();
        let fetches = (0..12).filter(|second| {
            state.finish(Some(vec![]), Duration::from_secs(*second));
            state.demand(Duration::from_secs(*second))
        });
        assert_eq!(Vec::from_iter(fetches), [0, 5, 10]);
        assert_eq!(state.version, 1, "the same keys leave verified tokens in the cache");
    }

    #[test]
    fn keys_outlast_their_server_by_a_week() {
        let mut state = State::default();
        state.finish(Some(vec![]), Duration::ZERO);
        state.finish(None, MAX_AGE);
        assert!(state.set.is_some());
        state.finish(None, MAX_AGE + LONGEST_RETRY);
        assert!(state.set.is_none());
    }

    #[tokio::test]
    async fn a_set_is_fetched_without_a_request_until_that_succeeds_and_ends_with_its_last_rule() {
        let (store, source) = (KeyStore::default(), KeySource::JwksUri("https://keys.test".into()));
        let keys = store.keys(&source, LONGEST_RETRY);
        let (answers, mut changes) = (Mutex::new(vec![Ok(vec![]), Err("down".into())]), keys.0.subscribe());
        let fetch = async |_: &KeySource, _: Duration| answers.lock().pop().unwrap();
        let following = follow(source.clone(), Arc::downgrade(&keys), &fetch);
        let using = async {
            drop(changes.wait_for(|state| state.set.is_some()).await);
            assert!(store.keys(&source, LONGEST_RETRY).current().is_some());
            drop(keys);
        };
        timeout(LONGEST_RETRY, async { tokio::join!(following, using) }).await.unwrap();
    }

    #[test]
    fn a_source_is_reported_while_it_keeps_failing() {
        let store = KeyStore::default();
        let source = KeySource::JwksUri("https://keys.test".into());
        let keys = store.keys(&source, LONGEST_RETRY);
        for has_keys in [false, true] {
            for _ in 0..REPORTED_FAILURES {
                assert_eq!(store.failing(), []);
                keys.0.send_modify(|state| state.finish(None, Duration::ZERO));
            }
            assert_eq!(store.failing(), [(source.clone(), has_keys)]);
            keys.0.send_modify(|state| state.finish(Some(vec![]), Duration::ZERO));
        }
    }
}
