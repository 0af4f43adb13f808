//! Resolves the names of the mesh's own components, however slow DNS is.
//!
//! A silent nameserver costs seconds for each search domain, which is more than the timeout of most calls. So a lookup
//! goes on when its caller gives up, and the next attempt uses the answer. An outdated address does no harm, because
//! every peer proves its identity by TLS.

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, ToSocketAddrs},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::sync::watch;

/// How long a caller waits for a new answer if there is an earlier answer.
const STALE_AFTER: Duration = Duration::from_millis(250);
/// The most names that are remembered. Other clusters choose the names of their gateways.
const MAX_NAMES: usize = 1024;

static NAMES: Mutex<BTreeMap<String, watch::Sender<State>>> = Mutex::new(BTreeMap::new());

/// What is known of one name.
#[derive(Default)]
struct State {
    is_running: bool,
    /// The answer of the last lookup that has succeeded.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup has failed.
    failure: Option<String>,
}

/// Returns the addresses of `host:port`.
///
/// # Errors
/// Fails if the system's resolver does.
pub async fn addresses(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    let name = address.to_owned();
    resolve(state_of(address), move || name.to_socket_addrs().map(Vec::from_iter)).await
}

fn state_of(address: &str) -> watch::Sender<State> {
    let mut names = NAMES.lock();
    if names.len() >= MAX_NAMES {
        names.clear();
    }
    names.entry(address.to_owned()).or_default().clone()
}

async fn resolve(
    state: watch::Sender<State>,
    look_up: impl FnOnce() -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    if state.send_if_modified(|state| !std::mem::replace(&mut state.is_running, true)) {
        let shared = state.clone();
        // A blocking task of the runtime would hold up the end of the process.
        if let Err(error) = std::thread::Builder::new().name("lookup".into()).spawn(move || finish(&shared, look_up()))
        {
            finish(&state, Err(error));
        }
    }
    let timeout = if state.borrow().addresses.is_empty() { Duration::MAX } else { STALE_AFTER };
    let mut changes = state.subscribe();
    let has_ended = tokio::time::timeout(timeout, changes.wait_for(|state| !state.is_running)).await.is_ok();
    let known = state.borrow();
    match &known.failure {
        Some(reason) if has_ended => Err(io::Error::other(reason.clone())),
        _ => Ok(known.addresses.clone()),
    }
}

fn finish(state: &watch::Sender<State>, result: io::Result<Vec<SocketAddr>>) {
    state.send_modify(|state| {
        state.is_running = false;
        state.failure = result.as_ref().err().map(ToString::to_string);
        if let Ok(addresses) = result {
            state.addresses = addresses;
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn an_answer_that_comes_too_late_serves_the_next_attempt() {
        let state = watch::Sender::<State>::default();
        let control = vec![SocketAddr::from(([10, 0, 0, 1], 15012))];
        let (answer, slow) = mpsc::channel();
        assert!(resolve(state.clone(), move || slow.recv().map_err(io::Error::other)).now_or_never().is_none());
        answer.send(control.clone()).unwrap();
        drop(state.subscribe().wait_for(|state| !state.is_running).await);

        let (_unanswered, slow) = mpsc::channel();
        assert_eq!(resolve(state, move || slow.recv().map_err(io::Error::other)).await.unwrap(), control);
    }

    #[tokio::test]
    async fn a_failure_is_reported_and_not_remembered() {
        let state = watch::Sender::<State>::default();
        let error = resolve(state.clone(), || Err(io::Error::other("no such name"))).await.unwrap_err();
        assert_eq!(error.to_string(), "no such name");
        resolve(state, || Ok(vec![([10, 0, 0, 1], 1).into()])).await.unwrap();
    }
}
