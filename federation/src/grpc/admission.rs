//! The gRPC service for clusters that have only a join secret.

use isthmus_base::grpc;
use isthmus_wire::federation::{FindTokenRequest, FindTokenResponse, admission_server::Admission};
use tonic::{Request, Response, Status};

use super::Service;
use crate::join;

#[tonic::async_trait]
impl Admission for Service {
    async fn find_token(&self, request: Request<FindTokenRequest>) -> Result<Response<FindTokenResponse>, Status> {
        let binding = grpc::binding_of(&request).ok_or_else(|| Status::unauthenticated("TLS is required"))?;
        join::reveal_token(&self.0, binding, &request.into_inner().proof).await.map(Response::new)
    }
}
