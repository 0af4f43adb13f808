//! The clusters of a run: they join, lose power, start again and are reinstalled.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::join;
use isthmus_federation::state::Command;
use isthmus_wire::{federation::JoinResponse, signing::FederationKey};
use parking_lot::Mutex;

use crate::simulation::{
    bug::Bug,
    checker::{Checker, TraceEvent},
    context::{Context, Keys, RaftSettings},
    control::ControlState,
    disk::Disk,
    fixtures::{self, JoinToken},
    forged_snapshot::SnapshotForger,
    member::{Member, MemberIdentity},
    network::{Endpoint, Message, Network},
    types::{sleep_ms, spawn},
};

/// The cluster that starts the mesh, and its operator.
pub const FIRST_CLUSTER: &str = "us-east";
/// The names of the clusters, in the order in which they join.
const CLUSTER_NAMES: [&str; 5] = [FIRST_CLUSTER, "us-west", "eu-west", "ap-south", "sa-east"];

/// A simulated cluster.
pub struct Cluster {
    /// Everything that its member runs on.
    pub context: Context,
    slot: Mutex<MemberSlot>,
    /// The state of its control.
    pub control: Mutex<ControlState>,
}

#[derive(Default)]
struct MemberSlot {
    member: Option<Arc<Member>>,
    identity: Option<(MemberIdentity, Arc<FederationKey>)>,
    /// True while a task starts the member.
    restarting: bool,
    ejected: bool,
}

/// All clusters of a run, and everything that they share.
pub struct SimulatedMesh {
    /// The clusters, by number.
    pub clusters: Vec<Cluster>,
    /// The network between the members.
    pub network: Network,
    /// Receives the events of the run.
    pub checker: Checker,
    /// The source of all randomness.
    pub rng: Mutex<fastrand::Rng>,
    /// All tokens so far, with the commands that issued them.
    pub tokens: Mutex<Vec<(JoinToken, Command)>>,
    /// True after the phase with faults.
    pub faults_stopped: AtomicBool,
    /// True at the end of the run.
    pub finished: AtomicBool,
}

impl SimulatedMesh {
    /// Creates clusters that do not belong to a mesh yet.
    pub fn new(seed: u64, count: usize, bug: Option<Bug>, raft: RaftSettings) -> Arc<Self> {
        let network = Network::new(seed ^ 0x6e65);
        let checker = Checker::default();
        let keys = Keys::default();
        let forger = SnapshotForger::default();
        let clusters = CLUSTER_NAMES.iter().take(count).enumerate().map(|(at, name)| {
            let context = Context {
                cluster: (*name).to_owned(),
                disk: Disk::new(seed ^ (at as u64) << 8),
                network: network.clone(),
                checker: checker.clone(),
                bug,
                keys: Arc::clone(&keys),
                forger: forger.clone(),
                raft,
            };
            Cluster { context, slot: Mutex::default(), control: Mutex::default() }
        });
        let clusters = clusters.collect();
        Arc::new(Self {
            clusters,
            network,
            checker,
            rng: Mutex::new(fastrand::Rng::with_seed(seed)),
            tokens: Mutex::default(),
            faults_stopped: AtomicBool::new(false),
            finished: AtomicBool::new(false),
        })
    }

    /// Returns a random number below `end`.
    pub fn random_below(&self, end: u64) -> u64 {
        self.rng.lock().u64(..end)
    }

    /// Returns the name of a cluster.
    pub fn name(&self, at: usize) -> &str {
        &self.clusters[at].context.cluster
    }

    /// Returns the member of a cluster if it is up.
    pub fn member(&self, at: usize) -> Option<Arc<Member>> {
        self.clusters[at].slot.lock().member.clone().filter(|member| member.is_up())
    }

    /// Returns true if the cluster was ejected.
    pub fn is_ejected(&self, at: usize) -> bool {
        self.clusters[at].slot.lock().ejected
    }

    /// Marks a cluster as ejected.
    pub fn set_ejected(&self, at: usize) {
        self.clusters[at].slot.lock().ejected = true;
    }

    /// Returns the clusters that were not ejected.
    pub fn active_clusters(&self) -> Vec<usize> {
        (0..self.clusters.len()).filter(|at| !self.is_ejected(*at)).collect()
    }

    /// Returns a member that considers itself the leader.
    pub fn leader(&self) -> Option<usize> {
        self.active_clusters().into_iter().find(|at| self.member(*at).is_some_and(|member| member.raft().is_leader()))
    }

    /// Returns true until the run ends or an invariant is violated.
    pub fn is_running(&self) -> bool {
        !self.finished.load(Ordering::Relaxed) && self.checker.violation().is_none()
    }

    /// Returns true after the phase with faults.
    pub fn is_healed(&self) -> bool {
        self.faults_stopped.load(Ordering::Relaxed)
    }

    /// Starts the mesh with the first cluster.
    pub async fn bootstrap(&self) {
        let key = Arc::new(self.new_key(0));
        let (command, record) = fixtures::bootstrap(self.name(0), &key);
        let record = prost::Message::decode(record.0.as_slice()).expect("it was just encoded");
        let identity = MemberIdentity { raft_id: 1, members: vec![record], membership_history: vec![command.clone()] };
        let member = self.install(0, identity, key).await.expect("it is the first member");
        let nodes = BTreeMap::from([(1, isthmus_federation::raft::Node { cluster: self.name(0).to_owned() })]);
        member.raft().initialize(nodes).await.expect("it is the only member");
        member.write(&command).await.expect("it is the only member");
    }

    fn new_key(&self, at: usize) -> FederationKey {
        let key = fixtures::key(self.random_below(u64::MAX));
        self.checker.record(&TraceEvent::KeyCreated { cluster: self.name(at), key: &key.public() });
        key
    }

    async fn install(&self, at: usize, identity: MemberIdentity, key: Arc<FederationKey>) -> Option<Arc<Member>> {
        let cluster = &self.clusters[at];
        cluster.context.keys.lock().insert(self.name(at).to_owned(), Arc::clone(&key));
        *cluster.control.lock() = ControlState::default();
        cluster.slot.lock().identity = Some((identity, key));
        self.start_member(at).await
    }

    /// Starts a member with the data on its disk.
    pub async fn start_member(&self, at: usize) -> Option<Arc<Member>> {
        let cluster = &self.clusters[at];
        let (identity, key) = cluster.slot.lock().identity.clone()?;
        let name = self.name(at);
        match Member::open(cluster.context.clone(), key, &identity).await {
            Ok(member) => {
                self.checker.log(&format!("{name} starts with raft id {}", identity.raft_id));
                self.network.attach(name, Arc::clone(&member) as Arc<dyn Endpoint>);
                cluster.slot.lock().member = Some(Arc::clone(&member));
                Some(member)
            }
            // The power was cut again during the start.
            Err(reason) if reason.contains("the power is cut") => None,
            Err(reason) => {
                self.checker.record(&TraceEvent::Failed(&format!("{name} cannot start: {reason}")));
                None
            }
        }
    }

    /// Starts members again some time after a power cut.
    pub async fn restart_members(self: Arc<Self>) {
        while self.is_running() {
            for at in 0..self.clusters.len() {
                self.check_raft(at);
                let mut slot = self.clusters[at].slot.lock();
                let is_up = slot.member.as_ref().is_some_and(|member| member.is_up());
                if slot.restarting || slot.identity.is_none() || is_up {
                    continue;
                }
                slot.restarting = true;
                drop(slot);
                self.checker.log(&format!("{} is down", self.name(at)));
                let mesh = Arc::clone(&self);
                let delay = if self.is_healed() { 50 } else { 50 + self.random_below(1500) };
                spawn(async move {
                    sleep_ms(delay).await;
                    mesh.start_member(at).await;
                    mesh.clusters[at].slot.lock().restarting = false;
                });
            }
            sleep_ms(50).await;
        }
    }

    /// Reports a Raft that stopped by itself, unless a byzantine leader sent it a forged snapshot.
    fn check_raft(&self, at: usize) {
        let Some(Err(reason)) = self.member(at).map(|member| member.metrics().running_state) else { return };
        if self.clusters[at].context.forger.take_target(self.name(at)) {
            self.clusters[at].context.disk.cut();
        } else {
            self.checker.record(&TraceEvent::Failed(&format!("the Raft of {} stopped: {reason}", self.name(at))));
        }
    }

    /// Joins a cluster with a token of `issuer`. With `race`, two installations use the token at once, and one is
    /// admitted.
    pub async fn join_cluster(&self, at: usize, issuer: usize, race: bool) -> bool {
        let Some(member) = self.member(issuer) else { return false };
        let id = format!("t{:x}", self.random_below(1 << 32));
        let secret = self.random_below(u64::MAX).to_be_bytes().to_vec();
        let token = JoinToken { id, cluster: self.name(at).to_owned(), issuer: self.name(issuer).to_owned(), secret };
        let command = fixtures::token(&token, &member.key);
        self.tokens.lock().push((token.clone(), command.clone()));
        if member.write(&command).await.is_err() {
            return false;
        }
        let one = Arc::new(self.new_key(at));
        let other = race.then(|| Arc::new(self.new_key(at)));
        let second = async {
            match &other {
                Some(key) => self.redeem(&token, key).await,
                None => None,
            }
        };
        let (first, second) = join(self.redeem(&token, &one), second).await;
        let (response, key) = match (first, second, other) {
            (Some(response), ..) => (response, one),
            (None, Some(response), Some(key)) => (response, key),
            _ => return false,
        };
        let membership_history =
            isthmus_federation::join::membership_history(&response).expect("both sides are the same release");
        let identity = MemberIdentity { raft_id: response.raft_id, members: response.members, membership_history };
        self.install(at, identity, key).await.is_some()
    }

    /// Redeems a token: repeats the request until it is accepted or refused.
    async fn redeem(&self, token: &JoinToken, key: &FederationKey) -> Option<JoinResponse> {
        let request = fixtures::request(token, key);
        for _ in 0..12 {
            let message = Message::Join(request.clone());
            match self.network.call(&token.cluster, &token.issuer, message, Duration::from_secs(3)).await {
                Some(Message::JoinResult(Ok(response))) => {
                    self.checker.record(&TraceEvent::Joined { token: &token.id, key: &key.public() });
                    return Some(response);
                }
                Some(Message::JoinResult(Err(refusal))) => {
                    self.checker.log(&format!("{} is refused: {}", token.cluster, refusal.error));
                    if refusal.error.contains("used already") {
                        return None;
                    }
                }
                _ => {}
            }
            sleep_ms(200).await;
        }
        None
    }

    /// Wipes the disk of a cluster. The cluster joins again with a new key and a token of the operator.
    pub async fn reinstall(&self, at: usize, race: bool) {
        let cluster = &self.clusters[at];
        cluster.slot.lock().restarting = true;
        cluster.slot.lock().identity = None;
        cluster.context.disk.wipe();
        self.checker.log(&format!("{} is wiped", self.name(at)));
        sleep_ms(self.random_below(800)).await;
        while self.is_running() && !self.join_cluster(at, 0, race).await {
            sleep_ms(100).await;
        }
        cluster.slot.lock().restarting = false;
    }
}
