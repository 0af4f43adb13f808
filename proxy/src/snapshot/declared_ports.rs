//! What the services of this workload declare for the ports of its application. A new connection asks for one port, at a
//! cost that does not grow with the services.

use std::{collections::HashMap, sync::Arc};

use isthmus_mesh::statement::Protocol;

/// For each port, how many ports of services declare each protocol.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeclaredPorts(Arc<HashMap<u16, HashMap<Protocol, usize>>>);

impl DeclaredPorts {
    /// Replaces what one service declares.
    pub(super) fn replace(&mut self, old: &[(u16, Protocol)], new: &[(u16, Protocol)]) {
        if old == new {
            return;
        }
        let ports = Arc::make_mut(&mut self.0);
        for (port, protocol) in new {
            *ports.entry(*port).or_default().entry(*protocol).or_default() += 1;
        }
        for (port, protocol) in old {
            let counts = ports.entry(*port).or_default();
            if let Some(count @ 2..) = counts.remove(protocol) {
                counts.insert(*protocol, count - 1);
            }
            if counts.is_empty() {
                ports.remove(port);
            }
        }
    }

    /// Returns the protocols that are declared for a port.
    pub(crate) fn protocols(&self, port: u16) -> impl Iterator<Item = Protocol> {
        self.0.get(&port).into_iter().flat_map(HashMap::keys).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_protocol_stays_until_the_last_service_that_declares_it_is_gone() {
        let (mut ports, http, tcp) = (DeclaredPorts::default(), [(80, Protocol::Http)], [(80, Protocol::Tcp)]);
        ports.replace(&[], &http);
        ports.replace(&[], &http);
        ports.replace(&http, &tcp);
        assert_eq!(ports.protocols(80).count(), 2);
        ports.replace(&http, &[]);
        assert!(ports.protocols(80).eq([Protocol::Tcp]));
        ports.replace(&tcp, &[]);
        assert!(ports.0.is_empty());
    }
}
