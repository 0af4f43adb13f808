//! A simulated member. The log, the state machine, the statement store, Raft's calls, the choice of voters and the
//! checks of a join are production code. This file connects them as `federation::member` does, in virtual time and on
//! the simulated network.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use isthmus_federation::{
    Refusal,
    batch::Pending,
    join::internal::{check_claim, response_once_redeemed},
    log_check::{LogCheck, Owner},
    raft::{
        self,
        log::Log,
        network::{Network as Calls, handle_call},
        snapshot_transfer::IncomingSnapshot,
        state_machine::{StateEvent, StateMachine},
    },
    state::{Change, Command, CommandResponse, Generation},
    store::{Ingested, StatementStore},
};
use isthmus_wire::{
    federation::{
        JoinRequest, JoinResponse, MemberRecord, ProposeResponse, RaftResponse, SignedStatement, session_frame::Body,
    },
    signing::FederationKey,
};
use openraft::{
    SnapshotPolicy,
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, RaftError},
};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::simulation::{
    background,
    bug::Bug,
    checker::TraceEvent,
    context::{Context, SimulatedTransport},
    faulty_log::FaultyLog,
    fixtures::{self, MESH},
    network::{Endpoint, Message},
    sessions::Sessions,
    state_machine::CheckedStateMachine,
    types::{Raft, SimTypeConfig, now, sleep_ms, spawn, timeout},
};

/// The identity of a member, which production stores in `member.json`.
#[derive(Clone)]
pub struct MemberIdentity {
    /// The Raft id.
    pub raft_id: u64,
    /// The members at the time of the join.
    pub members: Vec<MemberRecord>,
    /// The membership history at the time of the join.
    pub membership_history: Vec<Command>,
}

/// A simulated member.
pub struct Member {
    /// Everything that the member runs on.
    pub context: Context,
    boot: u64,
    /// The federation key of the cluster.
    pub key: Arc<FederationKey>,
    /// The sessions with other members.
    pub sessions: Arc<Sessions>,
    /// The members and statements that it knows.
    pub store: StatementStore,
    /// Published statements that are not in the log yet.
    pub pending_statements: Mutex<Pending>,
    /// For [`Bug::StaleStatementsShown`]: old statements to show to the watcher.
    pub stale_statements: Mutex<Vec<SignedStatement>>,
    /// The replicated state.
    pub state_machine: StateMachine,
    raft: OnceLock<Raft>,
    incoming_snapshot: IncomingSnapshot,
}

impl Member {
    /// Starts a member with the data on its disk.
    pub async fn open(
        context: Context,
        key: Arc<FederationKey>,
        identity: &MemberIdentity,
    ) -> Result<Arc<Self>, String> {
        let boot = context.disk.boot();
        let database = |name: &'static str| {
            let opened = redb::Builder::new().create_with_backend(context.disk.open(name));
            opened.map_err(|error| format!("{name}: {error}"))
        };
        let text = |error: isthmus_federation::Error| error.to_string();
        let log = Log::from_database(database("log.redb")?, Path::new("log.redb")).map_err(text)?;
        let (events, changes) = mpsc::unbounded_channel();
        let machine = StateMachine::from_database(
            database("state.redb")?,
            Path::new("state.redb"),
            identity.membership_history.clone(),
            events,
        )
        .map_err(text)?;
        let settings = context.raft;
        let config = raft::config(MESH, settings.timing).map_err(text)?;
        let config = openraft::Config {
            snapshot_policy: SnapshotPolicy::LogsSinceLast(settings.snapshot_interval),
            max_in_snapshot_log_to_keep: settings.kept_entries,
            ..openraft::Config::clone(&config)
        };
        let checked_machine = CheckedStateMachine {
            inner: machine.clone(),
            cluster: context.cluster.clone(),
            disk: context.disk.clone(),
            boot,
            checker: context.checker.clone(),
            bug: context.bug,
            keys: Arc::clone(&context.keys),
            old_key_versions: BTreeMap::new(),
        };
        let cluster = context.cluster.clone();
        let generation = Generation::default();
        let owner = Owner { mesh: MESH.into(), cluster, raft_id: identity.raft_id, generation };
        let check = LogCheck::open(log.clone(), machine.clone(), owner).map_err(|error| error.to_string())?;
        let sessions = Arc::new(Sessions::new(context.clone(), Arc::clone(&key), identity.raft_id, check));
        let log = FaultyLog { log, bug: context.bug, unwritten: Arc::default() };
        let transport = SimulatedTransport(context.clone(), boot, Arc::clone(&sessions));
        let calls = Calls { transport: transport.clone(), timing: settings.timing };
        let member = Arc::new(Self {
            context,
            boot,
            key,
            sessions,
            store: StatementStore::default(),
            pending_statements: Mutex::default(),
            stale_statements: Mutex::default(),
            state_machine: machine,
            raft: OnceLock::new(),
            incoming_snapshot: IncomingSnapshot::default(),
        });
        let raft = Raft::new(identity.raft_id, Arc::new(config), calls, log, checked_machine).await;
        let _ = member.raft.set(raft.map_err(|error| error.to_string())?);
        identity.members.iter().for_each(|record| member.store.update_member(MESH, record.clone()));
        member.state_machine.with_state(|state| member.store.load_state(state));
        background::spawn(&member);
        spawn(raft::timers::run(member.raft().clone(), settings.timing, transport));
        spawn(Arc::clone(&member).handle_state_events(changes));
        Ok(member)
    }

    /// Returns the Raft of the member.
    pub fn raft(&self) -> &Raft {
        self.raft.get().expect("it is set before `open` returns")
    }

    /// Returns the name of the member's cluster.
    pub fn cluster(&self) -> &str {
        &self.context.cluster
    }

    /// Returns the current metrics of Raft.
    pub fn metrics(&self) -> openraft::RaftMetrics<SimTypeConfig> {
        self.raft().metrics().borrow_watched().clone()
    }

    async fn handle_state_events(self: Arc<Self>, mut events: mpsc::UnboundedReceiver<StateEvent>) {
        while let Some(event) = events.recv().await {
            match event {
                _ if !self.is_up() => return,
                StateEvent::SnapshotInstalled => self.state_machine.with_state(|state| self.store.load_state(state)),
                StateEvent::Changed(Change::Member(record)) => self.store.update_member(MESH, record),
                StateEvent::Changed(Change::Token(_)) => {}
                StateEvent::Changed(Change::Statement(statement)) => {
                    self.pending_statements.lock().remove(&statement);
                    self.store.ingest(&statement);
                }
            }
        }
    }

    /// Publishes a statement: sends it to all connected members at once, and keeps it for the log.
    pub fn publish(&self, statement: &SignedStatement) {
        if self.store.ingest(statement) == Ingested::Applied {
            for record in self.store.members() {
                if record.cluster != self.cluster()
                    && self.context.network.is_connected(self.cluster(), &record.cluster)
                {
                    let message = Message::Frame(Body::Delta(statement.clone()));
                    self.context.network.send(self.cluster(), &record.cluster, message);
                }
            }
        }
        if !self.state_machine.with_state(|state| state.contains(statement)) {
            self.pending_statements.lock().insert(statement);
        }
    }

    /// Returns true if the pending statements have to be written to the log now.
    pub fn has_due_statements(&self) -> bool {
        self.state_machine.with_state(|log| self.pending_statements.lock().is_due(log, self.cluster()))
    }

    /// Stores a statement that another member sent.
    fn handle_delta(&self, statement: &mut SignedStatement) {
        if self.context.bug == Some(Bug::SignaturesIgnored)
            && let Some(key) = self.context.keys.lock().get(&statement.cluster)
        {
            // A new signature has the same effect as no verification.
            key.sign(statement);
        }
        let statement = &*statement;
        let ingested = self.store.ingest(statement);
        if self.context.bug == Some(Bug::StaleStatementsShown) && ingested == Ingested::Stale {
            // The watcher gets it all the same, as if versions were not compared.
            self.stale_statements.lock().push(statement.clone());
        }
    }

    /// Proposes a command, forwarding it to the leader if necessary. Returns the reason if it is refused or there is no
    /// quorum.
    pub async fn write(&self, command: &Command) -> Result<(), String> {
        if let Some(reason) = self.sessions.exclusion(self.cluster()) {
            return Err(reason);
        }
        let membership = self.metrics().membership_config;
        let voters = membership.voter_ids().filter_map(|id| membership.get_node(&id));
        let round_trip = voters.filter_map(|node| self.context.network.round_trip(self.cluster(), &node.cluster)).max();
        let deadline = now() + raft::timeouts::write_timeout(round_trip.unwrap_or_default());
        while now() < deadline && self.is_up() {
            let remaining = deadline.saturating_sub(now());
            match timeout(remaining, self.try_write(command, remaining)).await {
                Some(Some(result)) => return result,
                Some(None) => sleep_ms(50).await,
                None => break,
            }
        }
        Err("no quorum".into())
    }

    async fn try_write(&self, command: &Command, limit: Duration) -> Option<Result<(), String>> {
        let leader = match self.raft().client_write(command.clone()).await {
            Ok(written) => return Some(self.record_acknowledged(command, written.log_id.index, written.data)),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => forward.leader_node?,
            Err(_) => return None,
        };
        self.sessions.connect(&leader.cluster).await.ok()?;
        let bytes = serde_json::to_vec(command).expect("a command is JSON");
        let message = Message::Frame(Body::Propose(bytes));
        match self.context.network.call(self.cluster(), &leader.cluster, message, limit).await? {
            Message::Frame(Body::ProposeResponse(ProposeResponse { revision, error, .. })) if error.is_empty() => {
                Some(self.record_acknowledged(command, revision, CommandResponse::Applied))
            }
            Message::Frame(Body::ProposeResponse(ProposeResponse { error, leader, .. })) if leader.is_empty() => {
                Some(Err(error))
            }
            _ => None,
        }
    }

    fn record_acknowledged(&self, command: &Command, index: u64, response: CommandResponse) -> Result<(), String> {
        match response {
            CommandResponse::Refused(reason) => Err(reason),
            CommandResponse::Applied if self.is_up() => {
                self.context.checker.record(&TraceEvent::Acknowledged { index, command });
                Ok(())
            }
            CommandResponse::Applied => Err("the power is cut".into()),
        }
    }

    async fn propose(&self, bytes: &[u8]) -> ProposeResponse {
        let command = serde_json::from_slice(bytes).expect("a command is JSON");
        match raft::forwarded::write(self.raft(), command).await {
            Some(written) => match written.data {
                CommandResponse::Applied => {
                    ProposeResponse { revision: written.log_id.index, ..ProposeResponse::default() }
                }
                CommandResponse::Refused(error) => ProposeResponse { error, ..ProposeResponse::default() },
            },
            None => ProposeResponse { error: "not the leader".into(), leader: "?".into(), revision: 0 },
        }
    }

    /// Admits a cluster that redeems a token of this member.
    async fn admit_joiner(&self, request: JoinRequest) -> Result<JoinResponse, Refusal> {
        let refused = |error: String| Refusal { error, remedy: String::new() };
        let checked =
            self.state_machine.with_state(|state| check_claim(state, self.cluster(), MESH, &request, 0).map(drop));
        // An issuer that is behind does not know that a token is used, so the log has to refuse it too.
        checked.or_else(|refusal| if refusal.error.contains("used already") { Ok(()) } else { Err(refusal) })?;
        let next_id = self.state_machine.with_state(|state| state.next_raft_id());
        let join = fixtures::join(&request, self.cluster(), &self.key, next_id);
        self.write(&join).await.map_err(refused)?;
        for _ in 0..200 {
            let response =
                self.state_machine.with_state(|state| response_once_redeemed(state, &request.token_id, &request));
            if let Some(response) = response {
                return Ok(response);
            }
            sleep_ms(10).await;
        }
        Err(refused("the join is committed, but the issuer has not applied it yet".into()))
    }

    async fn handle_message(self: Arc<Self>, from: String, message: Message) -> Option<Message> {
        let may_replicate = || self.sessions.is_open(&from) && self.sessions.exclusion(&from).is_none();
        match message {
            Message::Frame(Body::Hello(hello)) => self.sessions.handle_hello(&hello),
            Message::Frame(Body::Log(state)) => self.sessions.handle_log_state(&from, state),
            Message::Frame(Body::Propose(_) | Body::Raft(_)) if !may_replicate() => None,
            Message::Join(request) => Some(Message::JoinResult(self.admit_joiner(request).await)),
            Message::Frame(Body::Delta(mut statement)) => {
                self.handle_delta(&mut statement);
                None
            }
            Message::Frame(Body::Propose(bytes)) => {
                Some(Message::Frame(Body::ProposeResponse(self.propose(&bytes).await)))
            }
            Message::Frame(Body::Raft(call)) => {
                let result = handle_call(self.raft(), &self.incoming_snapshot, &call.method, &call.body).await;
                let (body, error) = result.map_or_else(|error| (vec![], error), |body| (body, String::new()));
                Some(Message::Frame(Body::RaftResponse(RaftResponse { body, error })))
            }
            _ => None,
        }
    }
}

impl Endpoint for Member {
    fn handle(self: Arc<Self>, from: String, message: Message) -> BoxFuture<'static, Option<Message>> {
        self.handle_message(from, message).boxed()
    }

    fn is_up(&self) -> bool {
        self.context.disk.boot() == self.boot
    }
}
