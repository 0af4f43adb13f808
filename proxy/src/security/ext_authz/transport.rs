//! Sends a check to an authorizer, and reads its response within the timeout.

use std::rc::Rc;

use isthmus_http::{Request, Response};
use isthmus_mesh::ext_authz::Authorizer;
use tokio::time::timeout;

use crate::{
    protocol::body::buffered::{self, Start},
    routing::callout::request::{self, CONNECT_GRACE},
    worker::Worker,
};

/// Bytes of a response that are read. A denial may be a whole sign-in page.
pub(super) const MAX_RESPONSE: usize = 1 << 20;

/// Returns the response and the start of its body, or why there is none.
pub(super) async fn exchange(
    worker: &Rc<Worker>,
    authorizer: &Authorizer,
    request: impl Fn() -> Request + 'static,
) -> Result<(Response, Start), String> {
    let (host, port) = authorizer.address();
    let (worker, host) = (Rc::clone(worker), host.to_owned());
    let mut calling = Box::pin(async move {
        let (mut response, _guard) = request::send(&worker, &host, port, request).await?;
        let start = buffered::read(&mut response.body, MAX_RESPONSE).await.map_err(|error| error.to_string())?;
        Ok((response, start))
    });
    let answer = timeout(authorizer.timeout(), &mut calling).await;
    answer.unwrap_or_else(|_| {
        isthmus_http::task::spawn(timeout(CONNECT_GRACE, calling));
        Err(format!("no answer within {:?}", authorizer.timeout()))
    })
}
