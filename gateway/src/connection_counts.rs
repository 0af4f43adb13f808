//! Counts open connections by endpoint. Selecting an endpoint and raising its count happen under one lock, so
//! concurrent streams never see a stale count.

use std::{collections::HashMap, sync::Arc};

use isthmus_mesh::name::EndpointId;
use parking_lot::Mutex;

/// Open connections by endpoint. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct ConnectionCounts(Arc<Mutex<HashMap<EndpointId, usize>>>);

/// Counts one connection until it is dropped.
#[derive(Debug)]
pub struct Guard {
    counts: ConnectionCounts,
    endpoint: EndpointId,
}

impl ConnectionCounts {
    /// Calls `choose` with the current counts, and counts a connection for the endpoint that it returns.
    pub fn choose<T>(
        &self,
        choose: impl FnOnce(&dyn Fn(&EndpointId) -> usize) -> Option<(EndpointId, T)>,
    ) -> Option<(T, Guard)> {
        let mut counts = self.0.lock();
        let (endpoint, chosen) = choose(&|id| counts.get(id).copied().unwrap_or(0))?;
        *counts.entry(endpoint.clone()).or_default() += 1;
        drop(counts);
        Some((chosen, Guard { counts: self.clone(), endpoint }))
    }

    /// Returns the number of open connections of an endpoint.
    #[must_use]
    pub fn count(&self, endpoint: &EndpointId) -> usize {
        self.0.lock().get(endpoint).copied().unwrap_or(0)
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        let mut counts = self.counts.0.lock();
        if let Some(count) = counts.get_mut(&self.endpoint) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                counts.remove(&self.endpoint);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_counts_until_its_guard_is_dropped() {
        let open = ConnectionCounts::default();
        let id: EndpointId = "a".parse().unwrap();
        let take = |expected: usize| {
            let chosen = open.choose(|count| Some((id.clone(), count(&id))));
            let (open_connections, guard) = chosen.unwrap();
            assert_eq!(open_connections, expected);
            guard
        };
        let first = take(0);
        let second = take(1);
        drop(first);
        assert_eq!(open.count(&id), 1);
        drop(second);
        assert_eq!(open.count(&id), 0);
        assert!(open.choose(|_| None::<(EndpointId, ())>).is_none());
    }
}
