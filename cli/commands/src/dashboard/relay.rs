//! Passes the requests of a browser on to control. They act in the name of the user, so only that user's processes may
//! send them, and no other site.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Request, State},
    middleware::{from_fn, from_fn_with_state},
    response::Response,
};
use http::{HeaderValue, StatusCode, header};
use isthmus_api::dashboard::{RELAYED_PAGE_TYPE, guard, refusal::Refusal};
use isthmus_runtime::errors;

use super::{
    owner::{self, Proof},
    upstream::Upstream,
};

/// No other header is passed on: the API server would act on some, such as `Impersonate-User`.
const REQUEST_HEADERS: [&str; 4] = ["accept", "accept-encoding", "content-type", "if-none-match"];
/// The API server picks a replica of control at random, and one may say that the request is for another.
const MAX_ATTEMPTS: usize = 12;

pub(super) fn router(upstream: Arc<Upstream>, proof: Proof) -> Router {
    Router::new()
        .fallback(relay)
        .with_state(upstream)
        .layer(from_fn_with_state(proof, owner::refuse_other_users))
        .layer(from_fn(guard::refuse_other_sites))
        .layer(from_fn(guard::refuse_host_names))
}

async fn relay(State(upstream): State<Arc<Upstream>>, request: Request) -> Result<Response, Refusal> {
    let request = outgoing(request).await?;
    let failed = |error: anyhow::Error| Refusal::new(StatusCode::BAD_GATEWAY, errors::chain(error.as_ref()));
    let mut response = upstream.send(request.clone()).await.map_err(failed)?;
    for _ in 1..MAX_ATTEMPTS {
        if response.status() != StatusCode::MISDIRECTED_REQUEST {
            break;
        }
        response = upstream.send(request.clone()).await.map_err(failed)?;
    }
    let headers = response.headers_mut();
    headers.remove(header::CONNECTION);
    headers.remove(header::TRANSFER_ENCODING);
    if let Some(media_type) =
        headers.get_mut(header::CONTENT_TYPE).filter(|media_type| **media_type == RELAYED_PAGE_TYPE)
    {
        *media_type = HeaderValue::from_static("text/html; charset=utf-8");
    }
    Ok(response)
}

async fn outgoing(request: Request) -> Result<Request<Vec<u8>>, Refusal> {
    let (head, body) = request.into_parts();
    let path = head.uri.path().to_ascii_lowercase().replace("%2e", ".");
    if !path.starts_with('/') || path.contains("..") {
        return Err(Refusal::invalid("the path leads out of the dashboard"));
    }
    let mut request =
        Request::builder().method(head.method).uri(head.uri.path_and_query().map_or("/", |path| path.as_str()));
    for (name, value) in head.headers.iter().filter(|(name, _)| REQUEST_HEADERS.contains(&name.as_str())) {
        request = request.header(name, value);
    }
    request.body(guard::read_body(body).await?.into()).map_err(Refusal::invalid)
}
