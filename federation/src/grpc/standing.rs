//! The gRPC service that tells a cluster without a session where it stands.

use isthmus_wire::federation::{StandingRequest, StandingResponse, standing_server::Standing};
use tonic::{Request, Response, Status};

use super::Service;

#[tonic::async_trait]
impl Standing for Service {
    async fn ask(&self, request: Request<StandingRequest>) -> Result<Response<StandingResponse>, Status> {
        if request.get_ref().is_copy {
            self.0.report_copy(&self.authenticate_member(&request)?);
        }
        Ok(Response::new(self.0.standing_of(request.into_inner())))
    }
}
