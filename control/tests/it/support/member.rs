//! A fake federation member. It records what control publishes, and sends the watch events that a test gives it.

use std::{collections::BTreeMap, net::SocketAddr, pin::Pin, sync::Arc};

use isthmus_mesh::statement::{Content, Version};
use isthmus_runtime::{drain::Drain, grpc, identity::Identity, listen, tls};
use isthmus_wire::federation::{
    Introduction, JoinRequest, JoinResponse, MemberRecord, PublishResponse, SessionFrame, SignedStatement, Snapshot,
    WatchEvent, WatchRequest,
    member_server::{Member, MemberServer},
    publish_response::Outcome,
    watch_event::Event,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::{Stream, StreamExt, wrappers::UnboundedReceiverStream};
use tonic::{Request, Response, Status, Streaming};

type Events = mpsc::UnboundedSender<Result<WatchEvent, Status>>;

/// The state of the member.
#[derive(Default)]
pub struct MemberState {
    /// Everything published, in order, heartbeats included.
    pub published: Vec<SignedStatement>,
    /// The highest version of each key.
    pub versions: BTreeMap<String, Version>,
    /// The snapshot that a new watcher gets.
    pub snapshot: Snapshot,
    /// The revisions from which watchers resumed.
    pub resumed: Vec<u64>,
    revision: u64,
    watchers: Vec<Events>,
}

/// The fake member.
#[derive(Clone, Default)]
pub struct FakeMember(pub Arc<Mutex<MemberState>>);

impl FakeMember {
    /// Serves it as `identity` at `address` until the drain closes.
    pub fn serve(&self, identity: &Identity, address: SocketAddr, drain: Drain) -> tokio::task::JoinHandle<()> {
        let accept = tls::AllowedPeers::TrustDomain(identity.spiffe().trust_domain().clone());
        let config = tls::server_config(identity, accept, &[grpc::ALPN], tls::ClientAuth::Required);
        let listener = listen::tcp(address).unwrap();
        let routes = tonic::service::Routes::new(MemberServer::new(self.clone()));
        tokio::spawn(grpc::serve(listener, config, routes, drain))
    }

    /// Sets the join entries that new watchers get.
    pub fn set_members(&self, records: Vec<MemberRecord>) {
        self.0.lock().snapshot.members = records;
    }

    /// Sends a statement to all watchers, and adds it to the snapshot of later ones.
    pub fn send_statement(&self, statement: SignedStatement) {
        let mut state = self.0.lock();
        state.snapshot.statements.push(statement.clone());
        state.send_event(Event::Statement(statement));
    }

    /// Sends a heartbeat to all watchers.
    pub fn send_heartbeat(&self, heartbeat: SignedStatement) {
        self.0.lock().send_event(Event::Heartbeat(heartbeat));
    }

    /// Returns what was published last under a key.
    pub fn last_published(&self, key: &str) -> Option<(Version, Content)> {
        let state = self.0.lock();
        let statement = state.published.iter().rev().find(|statement| statement.key == key)?;
        let mut content = Content::decode(&statement.content).ok()?;
        content.extend(&statement.extension).ok()?;
        Some((Version { epoch: statement.epoch, number: statement.number }, content))
    }
}

impl MemberState {
    fn send_event(&mut self, event: Event) {
        self.revision += 1;
        let event = WatchEvent { revision: self.revision, history: "h".into(), event: Some(event) };
        self.watchers.retain(|watcher| watcher.send(Ok(event.clone())).is_ok());
    }

    fn accept(&mut self, statement: SignedStatement) -> Outcome {
        let version = Version { epoch: statement.epoch, number: statement.number };
        let highest = self.versions.entry(statement.key.clone()).or_default();
        if *highest > version {
            return Outcome::HigherEpoch(highest.epoch);
        }
        *highest = version;
        self.published.push(statement);
        Outcome::Accepted(true)
    }
}

#[tonic::async_trait]
impl Member for FakeMember {
    type SessionStream = Pin<Box<dyn Stream<Item = Result<SessionFrame, Status>> + Send>>;
    type PublishStream = Pin<Box<dyn Stream<Item = Result<PublishResponse, Status>> + Send>>;
    type WatchStream = UnboundedReceiverStream<Result<WatchEvent, Status>>;

    async fn session(&self, _: Request<Streaming<SessionFrame>>) -> Result<Response<Self::SessionStream>, Status> {
        Err(Status::unimplemented("no sessions here"))
    }

    async fn introduce(&self, _: Request<Introduction>) -> Result<Response<Introduction>, Status> {
        Err(Status::unimplemented("no other members here"))
    }

    async fn join(&self, _: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        Err(Status::unimplemented("no joins here"))
    }

    async fn publish(
        &self,
        request: Request<Streaming<SignedStatement>>,
    ) -> Result<Response<Self::PublishStream>, Status> {
        let state = self.0.clone();
        let responses = request.into_inner().map(move |statement| {
            let statement = statement?;
            let (key, epoch, number) = (statement.key.clone(), statement.epoch, statement.number);
            let outcome = Some(state.lock().accept(statement));
            Ok(PublishResponse { key, epoch, number, outcome, keeps_extensions: true })
        });
        Ok(Response::new(Box::pin(responses)))
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let (events, out) = mpsc::unbounded_channel();
        let mut state = self.0.lock();
        state.resumed.push(request.get_ref().revision);
        state.revision += 1;
        let snapshot = Some(Event::Snapshot(state.snapshot.clone()));
        let _ = events.send(Ok(WatchEvent { revision: state.revision, history: "h".into(), event: snapshot }));
        state.watchers.push(events);
        Ok(Response::new(UnboundedReceiverStream::new(out)))
    }
}
