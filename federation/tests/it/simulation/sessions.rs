//! The sessions of a simulated member. As in production, two members compare their Raft logs before they replicate with
//! each other, and again after one of them has started anew.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use isthmus_federation::{log_check::LogCheck, session::CallError};
use isthmus_wire::{
    federation::{LogState, SessionHello, session_frame::Body},
    signing::FederationKey,
};
use parking_lot::Mutex;

use crate::simulation::{
    bug::Bug,
    checker::TraceEvent,
    context::Context,
    fixtures::MESH,
    member::Member,
    network::{Endpoint, Message},
    types::sleep_ms,
};

const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// The sessions of one run of a member.
pub struct Sessions {
    context: Context,
    key: Arc<FederationKey>,
    raft_id: u64,
    /// The production check of the logs.
    pub check: LogCheck,
    /// The run of each other member with which there is a session.
    open: Mutex<BTreeMap<String, u64>>,
}

impl Sessions {
    pub fn new(context: Context, key: Arc<FederationKey>, raft_id: u64, check: LogCheck) -> Self {
        Self { context, key, raft_id, check, open: Mutex::default() }
    }

    /// Returns true if members compare their logs. Some bugs are hidden otherwise.
    fn compares_logs(&self) -> bool {
        !matches!(self.context.bug, Some(Bug::OlderCopyAccepted | Bug::LogWriteDelayed | Bug::VoteNotPersisted))
    }

    /// Returns the state of this member's log, or `None` after a power cut.
    pub fn log_state(&self) -> Option<LogState> {
        self.check.state(&self.key).ok()
    }

    fn hello_to(&self, cluster: &str) -> Option<SessionHello> {
        Some(SessionHello {
            mesh: MESH.into(),
            cluster: self.context.cluster.clone(),
            raft_id: self.raft_id,
            log: Some(self.log_state()?),
            remembered: self.check.remembered(cluster),
            ..SessionHello::default()
        })
    }

    /// Returns true if there is a session with the current run of a member.
    pub fn is_open(&self, cluster: &str) -> bool {
        !self.compares_logs() || self.open.lock().get(cluster) == self.context.network.run_of(cluster).as_ref()
    }

    /// Returns the reason why this member does not replicate with another one.
    pub fn exclusion(&self, cluster: &str) -> Option<String> {
        self.check.exclusion(cluster).filter(|_| self.compares_logs())
    }

    /// Opens a session if there is none.
    pub async fn connect(&self, cluster: &str) -> Result<(), CallError> {
        if !self.is_open(cluster) {
            self.open(cluster).await.ok_or_else(|| CallError::NoSession(cluster.to_owned()))?;
        }
        match self.exclusion(cluster) {
            Some(reason) => Err(CallError::Excluded { cluster: cluster.to_owned(), reason }),
            None => Ok(()),
        }
    }

    async fn open(&self, cluster: &str) -> Option<()> {
        let network = &self.context.network;
        let run = network.run_of(cluster)?;
        let limit = HELLO_TIMEOUT + network.round_trip(&self.context.cluster, cluster).unwrap_or_default();
        let call = |body| network.call(&self.context.cluster, cluster, Message::Frame(body), limit);
        let Message::Frame(Body::Hello(hello)) = call(Body::Hello(self.hello_to(cluster)?)).await? else { return None };
        self.check.check_hello(&hello, &self.key).ok()?;
        self.check.receive(cluster, hello.log?).ok()?;
        // In production the frames of a session keep their order. So the other member has this state before it gets
        // anything else.
        call(Body::Log(self.log_state()?)).await?;
        self.open.lock().insert(cluster.to_owned(), run);
        Some(())
    }

    /// Answers the hello of another member.
    pub fn handle_hello(&self, hello: &SessionHello) -> Option<Message> {
        self.check.check_hello(hello, &self.key).ok()?;
        self.hello_to(&hello.cluster).map(|hello| Message::Frame(Body::Hello(hello)))
    }

    /// Handles the state of another member's log, and confirms it.
    pub fn handle_log_state(&self, from: &str, state: LogState) -> Option<Message> {
        self.check.receive(from, state).ok()?;
        let run = self.context.network.run_of(from)?;
        self.open.lock().insert(from.to_owned(), run);
        Some(Message::Frame(Body::Log(LogState::default())))
    }
}

fn others(member: &Member) -> impl Iterator<Item = String> {
    let records = member.store.members().into_iter().filter(|record| !record.ejected);
    records.map(|record| record.cluster).filter(|cluster| cluster != member.cluster())
}

/// Opens sessions with all other members.
pub async fn dial_members(member: Arc<Member>) {
    while member.is_up() {
        sleep_ms(200).await;
        for cluster in others(&member) {
            if member.context.network.is_connected(member.cluster(), &cluster) {
                let _ = member.sessions.connect(&cluster).await;
            }
        }
    }
}

/// Tells the other members the state of this one's log whenever it changes, and stores theirs.
pub async fn share_log_state(member: Arc<Member>) {
    let mut last_sent = None;
    let mut is_reported = false;
    while member.is_up() {
        sleep_ms(200).await;
        let _ = member.sessions.check.save();
        if let Some(reason) = member.sessions.exclusion(member.cluster()).filter(|_| !is_reported && member.is_up()) {
            member.context.checker.record(&TraceEvent::Excluded { cluster: member.cluster(), reason: &reason });
            is_reported = true;
        }
        let state = member.sessions.log_state();
        let Some(changed) = state.filter(|state| last_sent.as_ref() != Some(state)) else { continue };
        for cluster in others(&member).filter(|cluster| member.sessions.is_open(cluster)) {
            member.context.network.send(member.cluster(), &cluster, Message::Frame(Body::Log(changed.clone())));
        }
        last_sent = Some(changed);
    }
}
