//! What the control stream of a tunnel has to send. Newer messages replace or add to older ones of their kind, so the
//! outbox stays small while the tunnel is silent.

use std::collections::HashMap;

use bytes::Bytes;
use isthmus_wire::tunnel::{
    Credit, Probe, ProbeResponse, SuccessorAnswer, SuccessorQuery, TransitOffer, tunnel_message::Message,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The messages that wait for the control stream.
#[derive(Debug, Default)]
pub struct Outbox {
    pending: Mutex<Pending>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Pending {
    probe: Option<Probe>,
    probe_response: Option<ProbeResponse>,
    heartbeat: Option<Bytes>,
    transit_offer: Option<TransitOffer>,
    successor_query: Option<SuccessorQuery>,
    successor_answer: Option<SuccessorAnswer>,
    credits: HashMap<u64, Credit>,
}

impl Outbox {
    /// Sends a probe.
    pub fn send_probe(&self, sequence: u64) {
        self.update(|pending| pending.probe = Some(Probe { sequence }));
    }

    /// Answers a probe, and with it all earlier ones.
    pub fn send_probe_response(&self, response: ProbeResponse) {
        self.update(|pending| pending.probe_response = Some(response));
    }

    /// Sends the heartbeat of the local cluster.
    pub fn send_heartbeat(&self, statement: Bytes) {
        self.update(|pending| pending.heartbeat = Some(statement));
    }

    /// Offers transit.
    pub fn send_transit_offer(&self, offer: TransitOffer) {
        self.update(|pending| pending.transit_offer = Some(offer));
    }

    /// Tells the peer that this gateway leaves, and asks whether the peer has a successor.
    pub(crate) fn send_successor_query(&self) {
        self.update(|pending| pending.successor_query = Some(SuccessorQuery {}));
    }

    /// Answers the query of a peer that leaves.
    pub(crate) fn send_successor_answer(&self, has_successor: bool) {
        self.update(|pending| pending.successor_answer = Some(SuccessorAnswer { has_successor }));
    }

    /// Grants credit to a stream, or confirms its end.
    pub fn send_credit(&self, credit: Credit) {
        self.update(|pending| {
            let sum = pending.credits.entry(credit.stream_id).or_default();
            sum.stream_id = credit.stream_id;
            sum.bytes = sum.bytes.saturating_add(credit.bytes);
            sum.end_received |= credit.end_received;
        });
    }

    fn update(&self, change: impl FnOnce(&mut Pending)) {
        change(&mut self.pending.lock());
        self.changed.notify_one();
    }

    /// Waits for messages and takes them. A cancelled wait loses nothing.
    pub async fn take(&self) -> Vec<Message> {
        self.changed.notified().await;
        let pending = std::mem::take(&mut *self.pending.lock());
        let mut messages = Vec::new();
        messages.extend(pending.probe_response.map(Message::ProbeResponse));
        messages.extend(pending.probe.map(Message::Probe));
        messages.extend(pending.credits.into_values().map(Message::Credit));
        messages.extend(pending.heartbeat.map(|statement| Message::Heartbeat(statement.into())));
        messages.extend(pending.transit_offer.map(Message::TransitOffer));
        messages.extend(pending.successor_query.map(Message::SuccessorQuery));
        messages.extend(pending.successor_answer.map(Message::SuccessorAnswer));
        messages
    }
}
