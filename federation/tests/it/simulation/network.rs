//! Simulates the sessions between members. Each message has its own delay, and may be lost, duplicated or reordered.
//! Links can be cut in one or both directions. A link with a [`Bandwidth`] keeps the order of its messages, as a session
//! does, and each of them waits for those before it.
//!
//! Real sessions keep the order of messages and lose none while they are open; they break and are opened again. This
//! network is harsher, so what works on it works on them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use isthmus_federation::Refusal;
use isthmus_wire::federation::{JoinRequest, JoinResponse, SessionFrame, session_frame::Body};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::oneshot;

use crate::simulation::types::{now, sleep, spawn, timeout};

/// A message between members.
#[derive(Clone, Debug)]
pub enum Message {
    /// A frame of a session: a request or its response.
    Frame(Body),
    /// A request to join with a token.
    Join(JoinRequest),
    /// The response to [`Message::Join`].
    JoinResult(Result<JoinResponse, Refusal>),
}

/// A member on the network.
pub trait Endpoint: Send + Sync {
    /// Handles a message and returns the response, if there is one.
    fn handle(self: Arc<Self>, from: String, message: Message) -> BoxFuture<'static, Option<Message>>;
    /// Returns true while the member runs.
    fn is_up(&self) -> bool;
}

/// The quality of all links.
#[derive(Clone, Copy, Debug)]
pub struct Conditions {
    /// The number of lost messages in a thousand.
    pub lost_per_mille: u32,
    /// The number of duplicated messages in a thousand.
    pub duplicated_per_mille: u32,
    /// The longest delay of a message, in milliseconds.
    pub max_delay_ms: u64,
}

/// No loss, no duplicates, and short delays.
pub const HEALTHY: Conditions = Conditions { lost_per_mille: 0, duplicated_per_mille: 0, max_delay_ms: 20 };

/// The bandwidth and delay of one direction of a link.
#[derive(Clone, Copy, Debug)]
pub struct Bandwidth {
    /// The number of bytes in a second.
    pub bytes_per_second: u64,
    /// The time from one end to the other.
    pub delay: Duration,
}

/// One direction of a link with a bandwidth.
struct Pipe {
    bandwidth: Bandwidth,
    /// The time at which everything so far is sent.
    free_at: Duration,
    /// The longest time that a message waited for those before it.
    longest_wait: Duration,
}

impl Pipe {
    /// Returns the delay of a message that is sent now.
    fn send(&mut self, size: usize) -> Duration {
        let start = self.free_at.max(now());
        self.longest_wait = self.longest_wait.max(start - now());
        self.free_at = start + Duration::from_micros(size as u64 * 1_000_000 / self.bandwidth.bytes_per_second);
        self.free_at + self.bandwidth.delay - now()
    }
}

fn size(message: &Message) -> usize {
    match message {
        Message::Frame(body) => SessionFrame { id: 0, body: Some(body.clone()) }.encoded_len(),
        Message::JoinResult(Ok(response)) => response.encoded_len(),
        Message::Join(_) | Message::JoinResult(_) => 0,
    }
}

struct Links {
    rng: fastrand::Rng,
    conditions: Conditions,
    /// Directions that are cut, as (from, to).
    cut: BTreeSet<(String, String)>,
    /// Directions with a bandwidth, as (from, to). The [`Conditions`] do not apply to them.
    pipes: BTreeMap<(String, String), Pipe>,
    endpoints: BTreeMap<String, Arc<dyn Endpoint>>,
    /// The number of members that each cluster has had, with those before a restart.
    runs: BTreeMap<String, u64>,
}

/// The simulated network. Clones share it.
#[derive(Clone)]
pub struct Network(Arc<Mutex<Links>>);

impl Network {
    /// Creates a network without members.
    pub fn new(seed: u64) -> Self {
        let rng = fastrand::Rng::with_seed(seed);
        let (cut, pipes, endpoints, runs) = Default::default();
        Self(Arc::new(Mutex::new(Links { rng, conditions: HEALTHY, cut, pipes, endpoints, runs })))
    }

    /// Connects a member in place of the one that its cluster had before.
    pub fn attach(&self, cluster: &str, endpoint: Arc<dyn Endpoint>) {
        let mut links = self.0.lock();
        links.endpoints.insert(cluster.to_owned(), endpoint);
        *links.runs.entry(cluster.to_owned()).or_default() += 1;
    }

    /// Returns a number that changes when the member of a cluster starts again.
    pub fn run_of(&self, cluster: &str) -> Option<u64> {
        self.0.lock().runs.get(cluster).copied()
    }

    /// Sets the quality of all links.
    pub fn set_conditions(&self, conditions: Conditions) {
        self.0.lock().conditions = conditions;
    }

    /// Gives both directions between two clusters a bandwidth.
    pub fn set_bandwidth(&self, one: &str, other: &str, bandwidth: Bandwidth) {
        let mut links = self.0.lock();
        for link in [(one.to_owned(), other.to_owned()), (other.to_owned(), one.to_owned())] {
            links.pipes.insert(link, Pipe { bandwidth, free_at: Duration::ZERO, longest_wait: Duration::ZERO });
        }
    }

    /// Returns the longest time that a message waited for those before it, on any link with a bandwidth.
    pub fn longest_wait(&self) -> Duration {
        self.0.lock().pipes.values().map(|pipe| pipe.longest_wait).max().unwrap_or_default()
    }

    /// Drops all messages from `from` to `to`.
    pub fn cut(&self, from: &str, to: &str) {
        self.0.lock().cut.insert((from.to_owned(), to.to_owned()));
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.0.lock().cut.clear();
    }

    /// Returns true if a session would be open: the other member is up, and both directions work.
    pub fn is_connected(&self, from: &str, to: &str) -> bool {
        let links = self.0.lock();
        let open = |from: &str, to: &str| !links.cut.contains(&(from.to_owned(), to.to_owned()));
        links.endpoints.get(to).is_some_and(|endpoint| endpoint.is_up()) && open(from, to) && open(to, from)
    }

    /// Returns the usual round trip that a session would measure, if one would be open.
    pub fn round_trip(&self, from: &str, to: &str) -> Option<Duration> {
        if !self.is_connected(from, to) {
            return None;
        }
        let links = self.0.lock();
        let pipe = links.pipes.get(&(from.to_owned(), to.to_owned()));
        Some(pipe.map_or(Duration::from_millis(links.conditions.max_delay_ms), |pipe| pipe.bandwidth.delay * 2))
    }

    /// Returns a delay for each copy of a message: none, one or two.
    fn delivery_delays(&self, from: &str, to: &str, message: &Message) -> Vec<Duration> {
        let mut links = self.0.lock();
        if let Some(pipe) = links.pipes.get_mut(&(from.to_owned(), to.to_owned())) {
            return vec![pipe.send(size(message))];
        }
        let conditions = links.conditions;
        let copies = match links.rng.u32(..1000) {
            draw if draw < conditions.lost_per_mille => 0,
            draw if draw < conditions.lost_per_mille + conditions.duplicated_per_mille => 2,
            _ => 1,
        };
        (0..copies).map(|_| Duration::from_micros(links.rng.u64(200..=conditions.max_delay_ms * 1000))).collect()
    }

    fn is_open(&self, from: &str, to: &str) -> bool {
        !self.0.lock().cut.contains(&(from.to_owned(), to.to_owned()))
    }

    /// Sends a message that has no response.
    pub fn send(&self, from: &str, to: &str, message: Message) {
        self.deliver(from, to, message, Arc::default());
    }

    /// Sends a message and waits for the response.
    pub async fn call(&self, from: &str, to: &str, message: Message, limit: Duration) -> Option<Message> {
        let (sender, response) = oneshot::channel();
        self.deliver(from, to, message, Arc::new(Mutex::new(Some(sender))));
        timeout(limit, response).await?.ok()
    }

    fn deliver(&self, from: &str, to: &str, message: Message, reply: Arc<Mutex<Option<oneshot::Sender<Message>>>>) {
        for delay in self.delivery_delays(from, to, &message) {
            let network = self.clone();
            let message = message.clone();
            let reply = Arc::clone(&reply);
            let from = from.to_owned();
            let to = to.to_owned();
            spawn(async move {
                sleep(delay).await;
                let endpoint = network.0.lock().endpoints.get(&to).cloned();
                let is_reachable = |endpoint: &Arc<dyn Endpoint>| endpoint.is_up() && network.is_open(&from, &to);
                let Some(endpoint) = endpoint.filter(is_reachable) else { return };
                let Some(response) = Arc::clone(&endpoint).handle(from.clone(), message).await else { return };
                // A power cut before the response was sent loses it.
                if !endpoint.is_up() {
                    return;
                }
                let Some(delay) = network.delivery_delays(&to, &from, &response).first().copied() else { return };
                sleep(delay).await;
                if let Some(sender) = reply.lock().take().filter(|_| network.is_open(&to, &from)) {
                    let _ = sender.send(response);
                }
            });
        }
    }
}
