//! The registered workloads. An endpoint exists because its sidecar registers it under its identity (docs/architecture/decisions.md,
//! 22).
//!
//! No workload can register for another namespace, or under a name that another workload has. An endpoint whose feed is
//! disconnected becomes *unknown* after [`UNKNOWN_AFTER`] and is still used. After a restart, control starts with the
//! saved registrations, so that nothing changes. The time is an argument, in milliseconds of any monotonic clock.
//!
//! No step passes over the connected workloads: a registration or a disconnect touches its own entry, and a tick the
//! disconnected ones.

mod ambient;
pub mod pods;
mod registration;
pub mod unregistered;
pub mod workloads;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use isthmus_mesh::{model::EndpointState, name::EndpointId, persistent_map::PersistentMap};

use self::ambient::{Claim, Claims};
pub use self::registration::{RegisteredWorkload, RegistrationError, check};

/// Time after which the endpoint of a disconnected sidecar becomes unknown, in milliseconds. Control restarts and
/// sidecars reconnect in less.
pub const UNKNOWN_AFTER: u64 = 10_000;
/// Time after which a disconnected endpoint is removed, in milliseconds: a host that does not return within a day is
/// lost.
pub const EXPIRE_AFTER: u64 = 24 * 3_600_000;

/// The pause between two writes of the state file for each registration in it, in milliseconds. So the writes take the
/// same share of the time in a cluster of any size. A sidecar that a crash makes control forget registers again.
const SAVE_PAUSE_BY_WORKLOAD: u64 = 3;

/// The registered workloads with their current state. Those that did not change are the same allocation.
pub type Endpoints = PersistentMap<EndpointId, Arc<RegisteredWorkload>>;

#[derive(Clone, Debug)]
struct Entry {
    workload: Arc<RegisteredWorkload>,
    /// The feed stream of its sidecar, while it is connected.
    stream: Option<u64>,
    /// When the stream was disconnected, or when control started.
    disconnected_at: u64,
}

/// All registrations of the cluster.
#[derive(Debug, Default)]
pub struct Registry {
    entries: BTreeMap<EndpointId, Entry>,
    endpoints: Endpoints,
    /// The workloads that each connected stream has registered.
    by_stream: HashMap<u64, BTreeSet<EndpointId>>,
    /// The workloads without a stream.
    disconnected: BTreeSet<EndpointId>,
    claims: Claims,
    changed: bool,
    /// The time from which the state file may be written again.
    next_save_at: u64,
}

impl Registry {
    /// Creates the registry from saved registrations. All feeds count as disconnected since `now`.
    #[must_use]
    pub fn from_saved(saved: Vec<RegisteredWorkload>, now: u64) -> Self {
        let mut registry = Self { changed: true, ..Self::default() };
        for workload in saved.into_iter().map(Arc::new) {
            let id = workload.workload.clone();
            registry.disconnected.insert(id.clone());
            registry.endpoints.insert(id.clone(), Arc::clone(&workload));
            registry.entries.insert(id, Entry { workload, stream: None, disconnected_at: now });
        }
        registry
    }

    /// Adds or replaces the registration of a stream. Returns true if this changes an endpoint: a sidecar that comes back
    /// in time with the same registration changes none.
    ///
    /// # Errors
    /// [`RegistrationError::NameTaken`] if a connected workload of another identity, or any workload of another
    /// namespace, has the name.
    pub fn register(&mut self, stream: u64, workload: RegisteredWorkload) -> Result<bool, RegistrationError> {
        if let Some(entry) = self.entries.get(&workload.workload) {
            let has_same_identity = entry.workload.identity == workload.identity;
            let has_same_namespace = entry.workload.identity.namespace() == workload.identity.namespace();
            if !has_same_identity && (entry.stream.is_some() || !has_same_namespace) {
                return Err(RegistrationError::NameTaken {
                    workload: workload.workload.to_string(),
                    holder: entry.workload.identity.clone(),
                    identity: workload.identity,
                });
            }
        }
        if !workload.is_ambient {
            self.claims.forget(&workload.workload);
            return Ok(self.put(stream, workload));
        }
        let best = self.claims.add(Claim { stream, workload });
        Ok(self.put(best.stream, best.workload))
    }

    /// Makes a registration the one in force. Returns true if this changes an endpoint.
    fn put(&mut self, stream: u64, workload: RegisteredWorkload) -> bool {
        if let Some(entry) = self.entries.get(&workload.workload) {
            self.changed |= *entry.workload != workload;
            if let Some(workloads) = entry.stream.and_then(|previous| self.by_stream.get_mut(&previous)) {
                workloads.remove(&workload.workload);
            }
        } else {
            self.changed = true;
        }
        let id = workload.workload.clone();
        let workload = Arc::new(workload);
        let changes_endpoint = self.endpoints.get(&id) != Some(&workload);
        if changes_endpoint {
            self.endpoints.insert(id.clone(), Arc::clone(&workload));
        }
        self.disconnected.remove(&id);
        self.by_stream.entry(stream).or_default().insert(id.clone());
        self.entries.insert(id, Entry { workload, stream: Some(stream), disconnected_at: 0 });
        changes_endpoint
    }

    /// Marks the workload of a closed stream as disconnected, unless it has another stream. Returns true if this changes an
    /// endpoint.
    pub fn disconnected(&mut self, stream: u64, now: u64) -> bool {
        let changes_endpoint = self.pass_on(stream);
        for id in self.by_stream.remove(&stream).into_iter().flatten() {
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            entry.stream = None;
            entry.disconnected_at = now;
            self.disconnected.insert(id);
        }
        changes_endpoint
    }

    /// Removes workloads that drained and disconnected, and those that have been disconnected for [`EXPIRE_AFTER`]. Ready
    /// ones that have been disconnected for [`UNKNOWN_AFTER`] become unknown. Returns true if this changes an endpoint.
    pub fn tick(&mut self, now: u64) -> bool {
        let mut has_changed = self.remove_disconnected(|entry| {
            let disconnected_for = entry.disconnected_for(now);
            let has_left = entry.workload.state == EndpointState::Draining && disconnected_for >= UNKNOWN_AFTER;
            has_left || disconnected_for >= EXPIRE_AFTER
        });
        for id in &self.disconnected {
            let Some(entry) = self.entries.get(id).filter(|entry| entry.is_unknown(now)) else { continue };
            if self.endpoints.get(id).is_some_and(|endpoint| endpoint.state != EndpointState::Unknown) {
                let unknown = RegisteredWorkload { state: EndpointState::Unknown, ..(*entry.workload).clone() };
                self.endpoints.insert(id.clone(), Arc::new(unknown));
                has_changed = true;
            }
        }
        has_changed
    }

    /// Removes disconnected workloads for which `exists` returns false.
    pub fn prune(&mut self, exists: impl Fn(&RegisteredWorkload) -> bool) {
        self.remove_disconnected(|entry| !exists(&entry.workload));
    }

    /// Removes a workload unless it is connected. Returns true if this changes an endpoint.
    pub fn forget(&mut self, name: &str) -> bool {
        self.remove_disconnected(|entry| entry.workload.workload.as_str() == name)
    }

    /// Returns true if it has removed any workload.
    fn remove_disconnected(&mut self, is_gone: impl Fn(&Entry) -> bool) -> bool {
        let gone: Vec<_> = self.disconnected.extract_if(.., |id| self.entries.get(id).is_some_and(&is_gone)).collect();
        for id in &gone {
            self.entries.remove(id);
            self.endpoints.remove(id);
        }
        self.changed |= !gone.is_empty();
        !gone.is_empty()
    }

    /// Returns all endpoints with their state at the last tick.
    #[must_use]
    pub fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }

    /// Returns what [`Self::take_changed`] returns, unless the last write was too recent for a file of this size.
    pub fn take_changed_if_due(&mut self, now: u64) -> Option<Vec<RegisteredWorkload>> {
        if now < self.next_save_at {
            return None;
        }
        let registrations = self.take_changed()?;
        self.next_save_at = now.saturating_add(SAVE_PAUSE_BY_WORKLOAD.saturating_mul(registrations.len() as u64));
        Some(registrations)
    }

    /// Returns the registrations for the state file if they changed since the last call.
    pub fn take_changed(&mut self) -> Option<Vec<RegisteredWorkload>> {
        std::mem::take(&mut self.changed)
            .then(|| self.entries.values().map(|entry| (*entry.workload).clone()).collect())
    }

    /// Returns the workloads whose sidecars have disconnected without draining.
    pub fn missing(&self) -> impl Iterator<Item = &str> {
        let disconnected = self.disconnected.iter().filter_map(|id| self.entries.get(id)).map(|entry| &entry.workload);
        disconnected.filter(|one| one.state != EndpointState::Draining).map(|one| one.workload.as_str())
    }

    /// Returns true if the sidecar of the workload is connected.
    #[must_use]
    pub fn is_connected(&self, workload: &EndpointId) -> bool {
        self.entries.get(workload).is_some_and(|entry| entry.stream.is_some())
    }
}

impl Entry {
    fn is_unknown(&self, now: u64) -> bool {
        self.workload.state == EndpointState::Ready && self.disconnected_for(now) >= UNKNOWN_AFTER
    }

    fn disconnected_for(&self, now: u64) -> u64 {
        if self.stream.is_some() { 0 } else { now.saturating_sub(self.disconnected_at) }
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::name::SpiffeId;

    use super::*;

    pub(super) fn registration(workload: &str, namespace: &str) -> isthmus_wire::feed::Registration {
        isthmus_wire::feed::Registration {
            workload: workload.into(),
            namespace: namespace.into(),
            labels: [("app".to_owned(), "a".to_owned())].into(),
            inbound: "127.1.11.1:15006".into(),
            region: "r".into(),
            zone: "z".into(),
            state: "ready".into(),
            weight: 1,
            captured_ports: None,
        }
    }

    pub(super) fn id(namespace: &str, account: &str) -> SpiffeId {
        format!("spiffe://east.mesh.test/ns/{namespace}/sa/{account}").parse().unwrap()
    }

    fn states(registry: &mut Registry, now: u64) -> Vec<EndpointState> {
        registry.tick(now);
        registry.endpoints().values().map(|registered| registered.state).collect()
    }

    #[test]
    fn registrations_for_another_namespace_or_with_invalid_fields_are_rejected() {
        assert!(check(&id("shop", "a"), &registration("a-1", "shop")).is_ok());
        let error = check(&id("shop", "a"), &registration("a-1", "bank")).unwrap_err();
        assert!(error.to_string().contains("only in its own namespace \"shop\""), "{error}");
        for invalid in [
            isthmus_wire::feed::Registration { state: "fine".into(), ..registration("a-1", "shop") },
            isthmus_wire::feed::Registration { inbound: "here".into(), ..registration("a-1", "shop") },
            isthmus_wire::feed::Registration {
                captured_ports: Some(isthmus_wire::feed::CapturedPorts {
                    all_except: true,
                    ports: vec![80; 257],
                    accept_mtls: true,
                }),
                ..registration("a-1", "shop")
            },
            registration("A_1", "shop"),
        ] {
            assert!(matches!(check(&id("shop", "a"), &invalid), Err(RegistrationError::InvalidField { .. })));
        }
    }

    #[test]
    fn only_a_disconnected_workload_is_forgotten() {
        let mut registry = Registry::default();
        registry.register(1, check(&id("shop", "a"), &registration("a-1", "shop")).unwrap()).unwrap();
        assert!(!registry.forget("a-1"));
        registry.disconnected(1, 0);
        assert!(!registry.forget("a-2") && registry.forget("a-1"));
        assert_eq!(registry.missing().count(), 0);
    }

    #[test]
    fn a_taken_name_is_not_given_to_another_workload() {
        let mut registry = Registry::default();
        registry.register(1, check(&id("shop", "a"), &registration("a-1", "shop")).unwrap()).unwrap();
        let other = check(&id("shop", "b"), &registration("a-1", "shop")).unwrap();
        let other_namespace = check(&id("bank", "a"), &registration("a-1", "bank")).unwrap();
        assert!(registry.register(2, other.clone()).is_err());
        registry.disconnected(1, 0);
        assert!(registry.register(3, other_namespace).is_err(), "also while its workload is disconnected");
        assert!(registry.register(2, other).is_ok(), "a new service account after a restart");
    }

    #[test]
    fn a_disconnected_endpoint_becomes_unknown_after_ten_seconds_and_ready_on_reconnect() {
        let mut registry = Registry::default();
        let a = check(&id("shop", "a"), &registration("a-1", "shop")).unwrap();
        assert!(registry.register(1, a.clone()).unwrap());
        assert!(!registry.register(2, a.clone()).unwrap(), "nothing has changed");
        registry.disconnected(1, 1000);
        assert_eq!(states(&mut registry, 99_000), [EndpointState::Ready], "the newer stream counts");
        registry.disconnected(2, 1000);
        assert_eq!(states(&mut registry, 10_999), [EndpointState::Ready]);
        assert_eq!([10_999, 11_000, 3_600_000].map(|now| registry.tick(now)), [false, true, false]);
        assert_eq!(states(&mut registry, 3_600_000), [EndpointState::Unknown]);
        assert!(registry.register(3, a).unwrap(), "it was unknown");
        assert_eq!(states(&mut registry, 3_600_000), [EndpointState::Ready]);
    }

    #[test]
    fn a_restart_changes_nothing_and_a_drained_workload_is_removed() {
        let mut registry = Registry::default();
        registry.register(1, check(&id("shop", "a"), &registration("a-1", "shop")).unwrap()).unwrap();
        let saved = registry.take_changed().unwrap();
        assert!(registry.take_changed().is_none());
        let mut restarted = Registry::from_saved(saved, 0);
        assert_eq!(restarted.endpoints(), registry.endpoints());
        let draining = isthmus_wire::feed::Registration { state: "draining".into(), ..registration("a-1", "shop") };
        assert!(restarted.register(2, check(&id("shop", "a"), &draining).unwrap()).unwrap());
        restarted.disconnected(2, 5);
        assert!(restarted.tick(5 + UNKNOWN_AFTER));
        assert!(restarted.endpoints().is_empty());
    }

    #[test]
    fn many_registrations_are_saved_less_often_than_few() {
        let mut registry = Registry::default();
        let workload = |index: u64| check(&id("shop", "a"), &registration(&format!("a-{index}"), "shop")).unwrap();
        (0..1000).for_each(|index| assert!(registry.register(index, workload(index)).unwrap()));
        assert!(registry.take_changed_if_due(0).is_some());
        registry.register(1000, workload(1000)).unwrap();
        assert!(registry.take_changed_if_due(2999).is_none());
        assert_eq!(registry.take_changed_if_due(3000).unwrap().len(), 1001);
    }
}
