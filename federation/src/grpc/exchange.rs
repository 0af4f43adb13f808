//! The gRPC service through which the local control plane uses [`crate::exchange`].

use std::sync::Arc;

use isthmus_wire::federation::{
    ControlCall, ControlResponse, Done, ExchangeEvent, LocalRoots, MemberTrust, RevokeTokenRequest, RotateKeyRequest,
    RotateKeyResponse, SignedSummary, SubscribeRequest, exchange_event::Event, exchange_server::Exchange,
    session_frame::Body,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::Service;
use crate::{exchange::calls::CALL_TIMEOUT, member::Member};

#[tonic::async_trait]
impl Exchange for Service {
    type SubscribeStream = ReceiverStream<Result<ExchangeEvent, Status>>;

    async fn subscribe(&self, request: Request<SubscribeRequest>) -> Result<Response<Self::SubscribeStream>, Status> {
        self.check_is_control(&request)?;
        let (out, events) = mpsc::channel(1);
        tokio::spawn(send_events(Arc::clone(&self.0), out));
        Ok(Response::new(ReceiverStream::new(events)))
    }

    async fn publish_summary(&self, request: Request<SignedSummary>) -> Result<Response<Done>, Status> {
        self.check_is_control(&request)?;
        self.0.accept_summary(self.0.cluster(), request.into_inner()).map_err(Status::failed_precondition)?;
        Ok(Response::new(Done {}))
    }

    async fn call(&self, request: Request<ControlCall>) -> Result<Response<ControlResponse>, Status> {
        self.check_is_control(&request)?;
        let member = &self.0;
        let call = request.into_inner();
        let to = call.to.clone();
        if to == member.cluster() {
            return Ok(Response::new(member.controls.call(&to, call).await));
        }
        if !member.sessions.has_exchange(&to) {
            let reason = format!("the federation member of {to} is not connected, or its release has no dashboard");
            return Err(Status::failed_precondition(reason));
        }
        match member.sessions.call(&to, Body::ControlCall(call), CALL_TIMEOUT).await {
            Ok(Body::ControlResponse(response)) => Ok(Response::new(response)),
            _ => Err(Status::failed_precondition(format!("the federation member of {to} did not respond in time"))),
        }
    }

    async fn respond(&self, request: Request<ControlResponse>) -> Result<Response<Done>, Status> {
        self.check_is_control(&request)?;
        self.0.controls.respond(request.into_inner());
        Ok(Response::new(Done {}))
    }

    async fn sync_trust(&self, request: Request<LocalRoots>) -> Result<Response<MemberTrust>, Status> {
        self.check_is_control(&request)?;
        Ok(Response::new(self.0.sync_trust(request.into_inner().roots)))
    }

    async fn rotate_key(&self, request: Request<RotateKeyRequest>) -> Result<Response<RotateKeyResponse>, Status> {
        self.check_is_control(&request)?;
        let response = self.0.rotate_key(request.get_ref()).await;
        response.map(Response::new).map_err(|refusal| Status::failed_precondition(refusal.to_string()))
    }

    async fn revoke_token(&self, request: Request<RevokeTokenRequest>) -> Result<Response<Done>, Status> {
        self.check_is_control(&request)?;
        let RevokeTokenRequest { id, author } = request.into_inner();
        self.0.revoke_token(&id, &author).await.map_err(|refusal| Status::failed_precondition(refusal.to_string()))?;
        Ok(Response::new(Done {}))
    }
}

async fn send_events(member: Arc<Member>, out: mpsc::Sender<Result<ExchangeEvent, Status>>) {
    let mut summaries = member.summaries.reader();
    let mut details = member.details.subscribe();
    let mut calls = member.controls.subscribe();
    while let Ok(slot) = out.reserve().await {
        let event = tokio::select! {
            Some(summary) = summaries.next(|cluster| cluster != member.cluster()) => Event::Summary(summary),
            Ok(()) = details.changed() => Event::Details(details.borrow_and_update().clone()),
            Some(call) = calls.recv() => Event::Call(call),
            // The process is about to end. Control keeps the reason, and shows it while the member is away.
            reason = member.raft_stopped() => return slot.send(Err(Status::aborted(reason))),
            () = member.superseded() => return,
            () = out.closed() => return,
        };
        slot.send(Ok(ExchangeEvent { event: Some(event) }));
    }
}
