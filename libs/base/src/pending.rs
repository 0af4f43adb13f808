//! Matches the responses on a stream to the calls that wait for them.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The most calls that wait at the same time.
const MAX_CALLS: usize = 32;

/// The calls that wait for a response.
pub struct Pending<T>(Mutex<BTreeMap<u64, oneshot::Sender<T>>>);

impl<T> Default for Pending<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Pending<T> {
    /// Returns the id of a new call and the receiver of its response, or `None` if too many calls wait. Ids are random,
    /// so a response to an earlier process matches nothing.
    pub fn begin(&self) -> Option<(u64, oneshot::Receiver<T>)> {
        let mut calls = self.0.lock();
        calls.retain(|_, caller| !caller.is_closed());
        (calls.len() < MAX_CALLS).then(|| {
            let id = fastrand::u64(..);
            let (caller, response) = oneshot::channel();
            calls.insert(id, caller);
            (id, response)
        })
    }

    /// Passes a response to its caller, if that still waits.
    pub fn complete(&self, id: u64, response: T) {
        if let Some(caller) = self.0.lock().remove(&id) {
            let _ = caller.send(response);
        }
    }
}
