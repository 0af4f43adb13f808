//! Decides when the node's rules for probes are written ([`isthmus_capture::probes`]). Every generation writes the same
//! whole table from its feed, so none needs to know what another has written.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use isthmus_mesh::model::NodePod;

use crate::pods::CHECK_INTERVAL;

/// The time after a failure.
const RETRY: Duration = Duration::from_secs(5);

/// The addresses that the kubelet probes.
pub(crate) type Targets = Arc<BTreeSet<SocketAddr>>;

/// The state of the table.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    wanted: Targets,
    /// `None`: this agent has not written the table yet.
    written: Option<Targets>,
    is_busy: bool,
    ended_at: Duration,
    failure: Option<String>,
}

impl Probes {
    pub(crate) fn set_pods<'a>(&mut self, pods: impl Iterator<Item = &'a NodePod>) {
        self.wanted = Arc::new(pods.flat_map(targets).collect());
    }

    /// Returns true if the probes of a pod pass.
    pub(crate) fn cover(&self, pod: &NodePod) -> bool {
        targets(pod).all(|target| self.written.as_ref().is_some_and(|written| written.contains(&target)))
    }

    /// Returns why the probes of a pod do not pass, if that is for a failure.
    pub(crate) fn failure_for(&self, pod: &NodePod) -> Option<&str> {
        self.failure.as_deref().filter(|_| !self.cover(pod))
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Returns the table if it must be written now. A table that has targets is written again and again, which repairs it.
    pub(crate) fn poll(&mut self, now: Duration) -> Option<Targets> {
        let is_due = match &self.failure {
            Some(_) => now >= self.ended_at + RETRY,
            None if self.written.as_ref() != Some(&self.wanted) => true,
            None => !self.wanted.is_empty() && now >= self.ended_at + CHECK_INTERVAL,
        };
        if self.is_busy || !is_due {
            return None;
        }
        self.is_busy = true;
        Some(Arc::clone(&self.wanted))
    }

    /// Records the result of a write. Returns true if it has failed for a new cause.
    pub(crate) fn handle_done(&mut self, targets: Targets, result: Result<(), String>, now: Duration) -> bool {
        self.is_busy = false;
        self.ended_at = now;
        // The first write only deletes what another agent may have left. A node without nftables has no such table.
        let is_harmless = targets.is_empty() && self.written.is_none();
        match result {
            Err(cause) if !is_harmless => self.failure.replace(cause.clone()) != Some(cause),
            _ => {
                self.failure = None;
                self.written = Some(targets);
                false
            }
        }
    }
}

fn targets(pod: &NodePod) -> impl Iterator<Item = SocketAddr> {
    pod.ambient().into_iter().flat_map(|pod| {
        pod.addresses.iter().flat_map(|address| pod.probe_ports.iter().map(|port| SocketAddr::new(*address, *port)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_is_covered_once_the_table_is_written_and_an_empty_table_is_written_once() {
        let pod = serde_json::json!({
            "node": "n", "uid": "a", "namespace": "b", "name": "c", "gate": {},
            "mode": {"ambient": {"addresses": ["10.0.0.7"], "probePorts": [80]}},
        });
        let pod: NodePod = serde_json::from_value(pod).unwrap();
        let at = Duration::from_secs;
        let mut probes = Probes::default();
        let empty = probes.poll(at(0)).unwrap();
        assert!(!probes.handle_done(empty, Err("no nft".into()), at(0)));
        assert_eq!(probes.poll(at(100)), None);

        probes.set_pods([&pod].into_iter());
        let table = probes.poll(at(100)).unwrap();
        assert!(probes.handle_done(table, Err("no nft".into()), at(100)));
        assert_eq!(probes.failure_for(&pod), Some("no nft"));
        assert_eq!(probes.poll(at(104)), None);
        let table = probes.poll(at(105)).unwrap();
        probes.handle_done(table, Ok(()), at(105));
        assert!(probes.cover(&pod));
        assert_eq!([134, 135].map(|now| probes.poll(at(now)).is_some()), [false, true]);
    }
}
