//! The route of `isthmus federation rotate-key`.

use axum::{
    Extension, Json, Router,
    body::Bytes,
    extract::State,
    http::{StatusCode, request::Parts},
    response,
    routing::get,
};
use isthmus_mesh::name::ClusterName;
use serde::Deserialize;

use crate::{
    author::Authors,
    federation::key_rotation::{KeyRotation, Progress},
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RotateRequest {
    #[serde(default)]
    ignore: Vec<ClusterName>,
}

pub(crate) fn router(rotation: KeyRotation, authors: Authors) -> Router {
    Router::new()
        .route("/api/federation-key/rotation", get(progress).post(rotate))
        .layer(Extension(authors))
        .with_state(rotation)
}

async fn progress(State(rotation): State<KeyRotation>) -> response::Result<Json<Progress>> {
    Ok(Json(rotation.progress().await.map_err(|reason| (StatusCode::SERVICE_UNAVAILABLE, reason))?))
}

async fn rotate(
    State(rotation): State<KeyRotation>,
    authors: Extension<Authors>,
    head: Parts,
    body: Bytes,
) -> response::Result<Json<Progress>> {
    authors.access.authorize_admin(&head, "rotate").await?;
    let invalid = |error| (StatusCode::BAD_REQUEST, format!("the body is not a valid rotation: {error}"));
    let request: RotateRequest = serde_json::from_slice(&body).map_err(invalid)?;
    let author = authors.of(&head, "").await?;
    let progress = rotation.start(&request.ignore).await.map_err(|reason| (StatusCode::CONFLICT, reason))?;
    tracing::info!(%author, key = progress.key, "a rotation of the federation key is requested");
    Ok(Json(progress))
}
