//! Shares the events of this replica's clients with the other replicas. A replica that connects gets the current state
//! of all clients first, and then each new event.

use std::collections::BTreeMap;

use isthmus_wire::{
    feed::Report,
    replicas::{self as wire, ReplicaEvent, replica_event::Event},
};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::broadcast;

use crate::{
    clients::{Client, Clients, Role},
    reconciler::Input,
    registry::RegisteredWorkload,
};

/// The number of events by which another replica may be behind. After that it must connect again.
const MAX_LAG: usize = 4096;

/// The state of this replica's clients, and the replicas that follow it.
pub struct EventHub {
    clients: Mutex<ClientState>,
    subscribers: broadcast::Sender<ReplicaEvent>,
}

#[derive(Default)]
struct ClientState {
    clients: Clients,
    registrations: BTreeMap<u64, wire::Registered>,
}

impl Default for EventHub {
    fn default() -> Self {
        Self { clients: Mutex::default(), subscribers: broadcast::channel(MAX_LAG).0 }
    }
}

impl EventHub {
    /// Records an input from a client of this replica, or a heartbeat that it published, and sends it to the other
    /// replicas. Other inputs are ignored.
    pub fn record(&self, input: &Input) {
        let mut state = self.clients.lock();
        if let Input::Report { stream, report: Report { trust: Some(trust), .. }, .. } = input {
            state.clients.set_trust(*stream, trust);
        }
        // These change no other state, so they are encoded only if another replica is connected.
        if matches!(input, Input::Report { .. } | Input::LocalHeartbeat(_)) && self.subscribers.receiver_count() == 0 {
            return;
        }
        let event = match input {
            Input::ClientConnected { stream, role, name, identity, served_by } => {
                state.clients.connect(*stream, *role, name, identity.clone(), served_by.clone());
                connected_event(*stream, *role, name, identity.to_string(), served_by.as_deref())
            }
            Input::UpdateSent { stream, nonce, version, keys } => {
                state.clients.update_sent(*stream, *nonce, *version, keys.clone());
                Event::UpdateSent(wire::UpdateSent {
                    stream: *stream,
                    nonce: *nonce,
                    version: *version,
                    keys: keys.clone(),
                })
            }
            Input::UpdateAcked { stream, nonce, refusals } => {
                state.clients.update_acked(*stream, *nonce, refusals.clone());
                Event::UpdateAnswered(acked_event(*stream, *nonce, refusals.iter().cloned()))
            }
            Input::RegistrationRejected { stream, reason } => {
                let rejected = wire::Registered { stream: *stream, json: vec![], refused: reason.clone() };
                state.registrations.insert(*stream, rejected.clone());
                Event::Registered(rejected)
            }
            Input::Unregister { stream } => {
                state.registrations.remove(stream);
                Event::Unregistered(wire::Unregistered { stream: *stream })
            }
            Input::Report { stream, report, .. } => {
                Event::Reported(wire::Reported { stream: *stream, report: report.encode_to_vec() })
            }
            Input::ClientDisconnected { stream } => {
                state.clients.remove(*stream);
                state.registrations.remove(stream);
                Event::StreamClosed(wire::StreamClosed { stream: *stream })
            }
            Input::LocalHeartbeat(heartbeat) => Event::Heartbeat(heartbeat.encode_to_vec()),
            _ => return,
        };
        self.broadcast(event);
    }

    /// Records that the registration of a client was accepted, or rejected with an error.
    pub fn record_registration(&self, stream: u64, workload: &RegisteredWorkload, error: Option<&str>) {
        let json = serde_json::to_vec(workload).unwrap_or_default();
        let registered = wire::Registered { stream, json, refused: error.unwrap_or_default().to_owned() };
        let mut state = self.clients.lock();
        state.registrations.insert(stream, registered.clone());
        self.broadcast(Event::Registered(registered));
    }

    /// Returns the state of all clients as events, and a receiver of all later events.
    pub fn subscribe(&self) -> (Vec<ReplicaEvent>, broadcast::Receiver<ReplicaEvent>) {
        let state = self.clients.lock();
        let mut events = vec![];
        for (stream, client) in state.clients.connected() {
            events.extend(client_events(stream, client));
            events.extend(state.registrations.get(&stream).cloned().map(Event::Registered));
        }
        (events.into_iter().map(to_event).collect(), self.subscribers.subscribe())
    }

    /// Sends an event. Callers hold the lock, so that a new subscriber neither misses an event nor gets one twice.
    fn broadcast(&self, event: Event) {
        // It fails only if no other replica is connected.
        let _ = self.subscribers.send(to_event(event));
    }
}

/// Wraps an event in its message.
pub fn to_event(event: Event) -> ReplicaEvent {
    ReplicaEvent { event: Some(event) }
}

fn connected_event(stream: u64, role: Role, name: &str, identity: String, served_by: Option<&str>) -> Event {
    Event::StreamOpened(wire::StreamOpened {
        stream,
        is_gateway: role == Role::Gateway,
        is_node_agent: role == Role::NodeAgent,
        is_node_proxy: role == Role::NodeProxy,
        served_by: served_by.unwrap_or_default().to_owned(),
        name: name.to_owned(),
        identity,
    })
}

fn acked_event(stream: u64, nonce: u64, refusals: impl Iterator<Item = (String, String)>) -> wire::UpdateAnswered {
    wire::UpdateAnswered { stream, nonce, refusals: refusals.collect() }
}

/// Returns the events that lead to a client's current state: the accepted updates as one, and each update without a
/// response.
fn client_events(stream: u64, client: &Client) -> Vec<Event> {
    let mut events = vec![connected_event(
        stream,
        client.role,
        &client.name,
        client.identity.to_string(),
        client.served_by.as_deref(),
    )];
    if client.acked_version > 0 {
        let keys = client.refusals.keys().cloned().collect();
        events.push(Event::UpdateSent(wire::UpdateSent { stream, nonce: 0, version: client.acked_version, keys }));
        events.push(Event::UpdateAnswered(acked_event(stream, 0, client.refusals.clone().into_iter())));
    }
    let pending = client.unacked().map(|(nonce, version, keys)| {
        Event::UpdateSent(wire::UpdateSent { stream, nonce, version, keys: keys.to_vec() })
    });
    events.extend(pending);
    if let Some(trust) = client.trust.as_deref() {
        let report = Report { trust: Some(trust.clone()), ..Report::default() }.encode_to_vec();
        events.push(Event::Reported(wire::Reported { stream, report }));
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connect_input(stream: u64, name: &str) -> Input {
        let identity = "spiffe://east.mesh.test/ns/shop/sa/a".parse().unwrap();
        Input::ClientConnected { stream, role: Role::Proxy, name: name.into(), identity, served_by: None }
    }

    fn event_names(events: &[ReplicaEvent]) -> Vec<&'static str> {
        let name = |event: &ReplicaEvent| match event.event.as_ref().unwrap() {
            Event::StreamOpened(_) => "opened",
            Event::UpdateSent(_) => "sent",
            Event::UpdateAnswered(_) => "answered",
            Event::Registered(_) => "registered",
            Event::Reported(_) => "reported",
            Event::StreamClosed(_) => "closed",
            _ => "other",
        };
        events.iter().map(name).collect()
    }

    #[test]
    fn a_new_follower_gets_the_state_of_all_clients_and_then_updates() {
        let hub = EventHub::default();
        hub.record(&connect_input(1, "a-1"));
        hub.record(&connect_input(2, "a-2"));
        hub.record(&Input::UpdateSent { stream: 2, nonce: 1, version: 7, keys: vec!["mesh".into(), "trust".into()] });
        hub.record(&Input::UpdateAcked { stream: 2, nonce: 1, refusals: vec![("mesh".into(), "no".into())] });
        hub.record(&Input::UpdateSent { stream: 2, nonce: 2, version: 9, keys: vec!["mesh".into()] });
        hub.record(&Input::RegistrationRejected { stream: 2, reason: "no".into() });
        let report = Report { trust: Some(Default::default()), ..Report::default() };
        hub.record(&Input::Report { stream: 2, role: Role::Proxy, report });
        hub.record(&Input::ClientDisconnected { stream: 1 });
        let (current, mut updates) = hub.subscribe();
        assert_eq!(event_names(&current), ["opened", "sent", "answered", "sent", "reported", "registered"]);
        let Some(Event::UpdateAnswered(acked)) = &current[2].event else { panic!("{current:?}") };
        assert_eq!(acked.refusals["mesh"], "no");
        hub.record(&Input::ClientDisconnected { stream: 2 });
        assert_eq!(event_names(&[updates.try_recv().unwrap()]), ["closed"]);
        assert!(hub.subscribe().0.is_empty());
    }
}
