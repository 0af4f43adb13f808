//! The registrations of ambient pods. During an upgrade two node proxies have a stream for one pod, for up to a day, and
//! they reconnect to a new control in any order. So the endpoint exists while any stream registers it.
//!
//! Unlike a pod with a sidecar, an ambient pod can leave the mesh while it runs. Its registration must end then, or clients
//! would go on calling it with mutual TLS.

use std::collections::{BTreeMap, HashMap};

use isthmus_mesh::{model::EndpointState, name::EndpointId};

use super::{RegisteredWorkload, Registry};

/// The most streams that are remembered for one pod. There is one for each generation of its node proxy.
const MAX_CLAIMS: usize = 8;
/// For how long a removal counts that another stream has overruled, in milliseconds. The replica that told the agent may
/// have seen the pod leave a moment before this one.
const OVERRULED_FOR: u64 = 10_000;

/// The registration of one stream.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    pub(super) stream: u64,
    pub(super) workload: RegisteredWorkload,
}

/// The registrations of all connected streams of ambient pods.
#[derive(Debug, Default)]
pub(super) struct Claims {
    /// The latest claim comes last.
    by_workload: HashMap<EndpointId, Vec<Claim>>,
    by_stream: HashMap<u64, EndpointId>,
    /// When a stream removed a workload that another stream still registers.
    overruled: BTreeMap<EndpointId, u64>,
}

impl Claims {
    /// Adds or replaces the claim of a stream. Returns the claim that counts now.
    pub(super) fn add(&mut self, claim: Claim) -> Claim {
        let id = claim.workload.workload.clone();
        let claims = self.by_workload.entry(id.clone()).or_default();
        // A claim with another address is that of an earlier pod of the same name.
        claims.retain(|other| other.stream != claim.stream && other.workload.inbound == claim.workload.inbound);
        if claims.len() >= MAX_CLAIMS {
            claims.remove(0);
        }
        claims.push(claim.clone());
        self.by_stream.insert(claim.stream, id.clone());
        self.best(&id).unwrap_or(claim)
    }

    /// Drops the claim of a stream. Returns its workload if it had one.
    fn release(&mut self, stream: u64) -> Option<EndpointId> {
        let id = self.by_stream.remove(&stream)?;
        let claims = self.by_workload.get_mut(&id)?;
        claims.remove(claims.iter().position(|claim| claim.stream == stream)?);
        if claims.is_empty() {
            self.by_workload.remove(&id);
        }
        Some(id)
    }

    /// Drops all claims to a workload.
    pub(super) fn forget(&mut self, id: &EndpointId) {
        self.by_workload.remove(id);
    }

    /// Returns the latest claim. One that drains counts last, because another proxy may have taken its pod over.
    fn best(&self, id: &EndpointId) -> Option<Claim> {
        self.by_workload.get(id)?.iter().max_by_key(|claim| claim.workload.state != EndpointState::Draining).cloned()
    }
}

impl Registry {
    /// Handles the state `removed` from a stream of the pod `id`. Returns true if this changes an endpoint.
    pub fn unregister(&mut self, stream: u64, id: &EndpointId, now: u64) -> bool {
        let had_claim = self.claims.release(stream).is_some();
        match self.claims.best(id) {
            Some(other) => {
                self.claims.overruled.insert(id.clone(), now);
                self.put(other.stream, other.workload)
            }
            // Without a claim, the registration is that of a proxy which has not reconnected yet.
            None => had_claim && self.remove(id),
        }
    }

    /// Removes the ambient registrations of pods for which `is_ambient` returns false, if no stream will do it: because none
    /// is connected, or because the removal was overruled. Returns true if this changes an endpoint.
    pub fn prune_ambient(&mut self, now: u64, is_ambient: impl Fn(&RegisteredWorkload) -> bool) -> bool {
        self.claims.overruled.retain(|_, at| now.saturating_sub(*at) < OVERRULED_FOR);
        let has_left = |id: &&EndpointId| {
            self.entries.get(*id).is_some_and(|entry| entry.workload.is_ambient && !is_ambient(&entry.workload))
        };
        let left: Vec<_> =
            self.disconnected.iter().chain(self.claims.overruled.keys()).filter(has_left).cloned().collect();
        for id in &left {
            self.remove(id);
        }
        !left.is_empty()
    }

    /// Passes the workload of a closed stream on to another stream that registers it. Returns true if this changes an
    /// endpoint.
    pub(super) fn pass_on(&mut self, stream: u64) -> bool {
        let successor = self.claims.release(stream).and_then(|id| self.claims.best(&id));
        successor.is_some_and(|claim| self.put(claim.stream, claim.workload))
    }

    /// Returns true if the workload was registered.
    fn remove(&mut self, id: &EndpointId) -> bool {
        let Some(entry) = self.entries.remove(id) else { return false };
        if let Some(workloads) = entry.stream.and_then(|stream| self.by_stream.get_mut(&stream)) {
            workloads.remove(id);
        }
        self.claims.forget(id);
        self.disconnected.remove(id);
        self.endpoints.remove(id);
        self.changed = true;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::{
        check,
        tests::{id, registration},
    };

    fn cart(state: EndpointState) -> RegisteredWorkload {
        let workload = check(&id("shop", "cart"), &registration("cart.shop", "shop")).unwrap();
        RegisteredWorkload { is_ambient: true, state, ..workload }
    }

    fn name() -> EndpointId {
        "cart.shop".parse().unwrap()
    }

    fn with_streams(streams: &[u64]) -> Registry {
        let mut registry = Registry::default();
        for stream in streams {
            registry.register(*stream, cart(EndpointState::Ready)).unwrap();
        }
        registry
    }

    #[test]
    fn an_endpoint_exists_while_either_of_two_streams_registers_it() {
        for (first, last) in [(1, 2), (2, 1)] {
            let mut registry = with_streams(&[1, 2]);
            assert!(!registry.register(first, cart(EndpointState::Draining)).unwrap());
            assert!(!registry.unregister(first, &name(), 0));
            assert!(!registry.prune_ambient(0, |_| true));
            assert!(registry.unregister(last, &name(), 0));
            assert!(registry.endpoints().is_empty());

            let mut registry = with_streams(&[1, 2]);
            registry.disconnected(first, 0);
            assert!(registry.is_connected(&name()));
            registry.disconnected(last, 0);
            assert!(!registry.is_connected(&name()) && registry.claims.by_workload.is_empty());
        }
    }

    #[test]
    fn a_stream_that_has_not_registered_removes_nothing() {
        let mut registry = Registry::from_saved(vec![cart(EndpointState::Ready)], 0);
        assert!(!registry.unregister(1, &name(), 0));
        assert_eq!(registry.endpoints().len(), 1);
    }

    #[test]
    fn a_pod_that_has_left_is_removed_unless_its_proxy_has_yet_to_say_so() {
        let mut registry = with_streams(&[1]);
        assert!(!registry.prune_ambient(0, |_| false));
        registry.disconnected(1, 0);
        assert!(!registry.prune_ambient(0, |_| true));
        assert!(registry.prune_ambient(0, |_| false));

        let mut registry = with_streams(&[1, 2]);
        registry.unregister(1, &name(), 0);
        assert!(registry.prune_ambient(500, |_| false));
        assert!(registry.endpoints().is_empty());
    }
}
