//! The readiness of a process: it is ready when all its conditions are.

use std::{collections::BTreeMap, sync::Arc};

use tokio::sync::watch;

/// The conditions of a process. Clones share them.
#[derive(Clone, Debug)]
pub struct Readiness(Arc<watch::Sender<BTreeMap<String, bool>>>);

/// One condition.
#[derive(Clone, Debug)]
pub struct Condition {
    readiness: Readiness,
    name: String,
}

impl Readiness {
    /// Creates a readiness without conditions, which is ready.
    #[must_use]
    pub fn new() -> Self {
        Self(Arc::new(watch::Sender::new(BTreeMap::new())))
    }

    /// Adds a condition, which is not ready yet.
    #[must_use]
    pub fn require(&self, name: &str) -> Condition {
        self.0.send_modify(|conditions| {
            conditions.insert(name.to_owned(), false);
        });
        Condition { readiness: self.clone(), name: name.to_owned() }
    }

    /// Returns true if all conditions are ready.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.0.borrow().values().all(|ready| *ready)
    }

    /// Returns the names of the conditions that are not ready.
    #[must_use]
    pub fn missing(&self) -> Vec<String> {
        self.0.borrow().iter().filter(|(_, ready)| !**ready).map(|(name, _)| name.clone()).collect()
    }

    /// Ends when all conditions are ready.
    pub async fn wait(&self) {
        let _ = self.0.subscribe().wait_for(|conditions| conditions.values().all(|ready| *ready)).await;
    }
}

impl Default for Readiness {
    fn default() -> Self {
        Self::new()
    }
}

impl Condition {
    /// Marks the condition ready.
    pub fn set_ready(&self) {
        self.set(true);
    }

    /// Marks the condition not ready.
    pub fn set_unready(&self) {
        self.set(false);
    }

    fn set(&self, ready: bool) {
        self.readiness.0.send_if_modified(|conditions| conditions.insert(self.name.clone(), ready) != Some(ready));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_process_is_ready_when_all_conditions_are_and_lists_missing_ones() {
        let readiness = Readiness::new();
        let feed = readiness.require("feed");
        let tls = readiness.require("identity");
        tls.set_ready();
        assert_eq!(readiness.missing(), ["feed"]);
        let waiting = tokio::spawn({
            let readiness = readiness.clone();
            async move { readiness.wait().await }
        });
        feed.set_ready();
        waiting.await.unwrap();
        feed.set_unready();
        assert!(!readiness.is_ready());
    }
}
