//! `/api/switchovers`: lists the single-active services, and takes the steps of a switchover.

use axum::{
    Extension, Json,
    body::Bytes,
    extract::State,
    http::{StatusCode, request::Parts},
    response,
};
use isthmus_api::{SwitchoverRequest, SwitchoverRow};
use isthmus_mesh::statement::single_active::Record;
use tokio::sync::oneshot;

use crate::{
    author::Authors,
    reconciler::{Handle, Input},
};

const STOPPING: (StatusCode, &str) = (StatusCode::SERVICE_UNAVAILABLE, "this control is stopping");

pub(super) async fn list(State(reconciler): State<Handle>) -> response::Result<Json<Vec<SwitchoverRow>>> {
    let (reply, rows) = oneshot::channel();
    reconciler.send_local(Input::ListSwitchovers(reply)).await;
    Ok(Json(rows.await.map_err(|_| STOPPING)?))
}

pub(super) async fn step(
    State(reconciler): State<Handle>,
    authors: Extension<Authors>,
    head: Parts,
    body: Bytes,
) -> response::Result<Json<Record>> {
    let invalid = |error| (StatusCode::BAD_REQUEST, format!("the body is not a valid step of a switchover: {error}"));
    let mut request: SwitchoverRequest = serde_json::from_slice(&body).map_err(invalid)?;
    request.author = authors.of(&head, &request.author).await?;
    let (reply, result) = oneshot::channel();
    reconciler.send_local(Input::SwitchOver(request, reply)).await;
    Ok(Json(result.await.map_err(|_| STOPPING)?.map_err(|reason| (StatusCode::CONFLICT, reason))?))
}
