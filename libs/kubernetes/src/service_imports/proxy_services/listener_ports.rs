//! Allocates the ports on which the cluster proxy listens. The number alone tells the proxy where a client wants to go, so
//! a number that kube-proxy may still use for one Service must not go to another.

use std::collections::BTreeSet;

use isthmus_mesh::{hash, model::cluster_proxy::LISTENER_PORTS};

use super::manifest::{Listeners, Port, Target};

/// The most ports of one Service, so that one export cannot take all listeners.
const MAX_PORTS: usize = 256;
/// The listeners that pods leave free for whole imports.
const RESERVED_FOR_IMPORTS: usize = 2048;

/// The numbers that are not free.
#[derive(Default)]
pub(super) struct ListenerPorts {
    taken: BTreeSet<u16>,
    /// Those of them that were in use at the last list, or were allocated since.
    recent: BTreeSet<u16>,
}

impl ListenerPorts {
    /// Takes the numbers that are in use at a list. A number becomes free once two lists in a row have not had it.
    pub(super) fn on_listed(&mut self, in_use: BTreeSet<u16>) {
        self.taken = &self.recent | &in_use;
        self.recent = in_use;
    }

    /// Returns true if a number was not in use at the last list, and is not free yet.
    pub(super) fn has_unused(&self) -> bool {
        self.taken.len() > self.recent.len()
    }

    /// Gives `listeners` exactly these ports. A port that has a number keeps it.
    ///
    /// # Errors
    /// Returns the reason, and changes nothing, if the Service has too many ports or too few numbers are free.
    pub(super) fn assign(
        &mut self,
        target: &Target,
        ports: &BTreeSet<Port>,
        listeners: &mut Listeners,
    ) -> Result<(), String> {
        if ports.len() > MAX_PORTS {
            return Err(format!(
                "{target} has {} ports, and the cluster proxy serves at most {MAX_PORTS} for one address; divide the \
                 ports among several Services",
                ports.len()
            ));
        }
        let new: Vec<_> = ports.iter().filter(|port| !listeners.contains_key(port)).collect();
        let reserved = if target.pod.is_some() { RESERVED_FOR_IMPORTS } else { 0 };
        if new.len() > LISTENER_PORTS.len().saturating_sub(self.taken.len() + reserved) {
            return Err(format!(
                "the cluster proxy has no free port for {target}; export fewer ports or pods to this cluster"
            ));
        }
        listeners.retain(|port, _| ports.contains(port));
        for port in new {
            listeners.extend(self.allocate(&format!("{target} {}", port.name())).map(|number| (*port, number)));
        }
        Ok(())
    }

    /// Takes the first free number from a hash on. So a new leader, which does not know what was freed a moment ago, is
    /// unlikely to take such a number, and a Service that comes back gets its old numbers.
    fn allocate(&mut self, identity: &str) -> Option<u16> {
        let hash = hash::mix(hash::fnv1a(identity.bytes()));
        let offset = usize::try_from(hash % LISTENER_PORTS.len() as u64).ok()?;
        let number = LISTENER_PORTS.skip(offset).chain(LISTENER_PORTS).find(|number| !self.taken.contains(number))?;
        self.taken.insert(number);
        self.recent.insert(number);
        Some(number)
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::mcs::PortProtocol;

    use super::*;
    use crate::service_imports::fixtures::name;

    fn ports(numbers: impl IntoIterator<Item = u16>) -> BTreeSet<Port> {
        numbers.into_iter().map(|number| Port { number, protocol: PortProtocol::Tcp }).collect()
    }

    #[test]
    fn a_port_keeps_its_number_and_a_freed_number_rests_for_two_lists() {
        let cart = Target::whole(&name("shop/cart"));
        let mut numbers = ListenerPorts::default();
        let mut listeners = Listeners::new();
        numbers.assign(&cart, &ports([80, 81]), &mut listeners).unwrap();
        let before = Vec::from_iter(listeners.values().copied());
        numbers.assign(&cart, &ports([81]), &mut listeners).unwrap();
        assert_eq!(Vec::from_iter(listeners.values().copied()), before[1..]);
        for is_taken in [true, false] {
            numbers.on_listed([before[1]].into());
            assert_eq!(numbers.taken.contains(&before[0]), is_taken);
        }
    }

    #[test]
    fn the_last_numbers_go_to_whole_imports() {
        let cart = Target::whole(&name("shop/cart"));
        let pod = Target { pod: Some("db-0.west".parse().unwrap()), ..cart.clone() };
        let mut numbers = ListenerPorts::default();
        numbers.on_listed(LISTENER_PORTS.skip(1).collect());
        let mut listeners = Listeners::new();
        assert!(numbers.assign(&pod, &ports([80]), &mut listeners).unwrap_err().contains("no free port"));
        assert!(numbers.assign(&cart, &ports([80, 81]), &mut listeners).is_err() && listeners.is_empty());
        numbers.assign(&cart, &ports([80]), &mut listeners).unwrap();
        assert_eq!(Vec::from_iter(listeners.values()), [LISTENER_PORTS.start()]);
    }

    #[test]
    fn one_service_cannot_take_all_numbers() {
        let cart = Target::whole(&name("shop/cart"));
        let error = ListenerPorts::default().assign(&cart, &ports(1..=257), &mut Listeners::new()).unwrap_err();
        assert!(error.contains("at most 256"), "{error}");
    }
}
