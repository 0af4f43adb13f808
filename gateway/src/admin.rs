//! The routes of a gateway on its admin port: `GET /tunnels` and `POST /link-test`.

use std::{
    sync::{Arc, OnceLock},
    time::Instant,
};

use axum::{
    Json, Router,
    extract::{Query, State},
    http::StatusCode,
    routing::{get, post},
};

use crate::{
    context::Context,
    link_test::{self, Measured, Refusal},
    tunnels::Row,
};

/// The admin port answers before the gateway has its certificate, and so before it has a context.
type LateContext = Arc<OnceLock<Context>>;

/// Returns the routes.
pub fn routes(context: &LateContext) -> Router {
    Router::new().route("/tunnels", get(tunnels)).route("/link-test", post(test_link)).with_state(Arc::clone(context))
}

async fn tunnels(State(context): State<LateContext>) -> Json<Vec<Row>> {
    Json(context.get().map(|context| context.tunnels.rows(Instant::now())).unwrap_or_default())
}

async fn test_link(
    State(context): State<LateContext>,
    Query(request): Query<link_test::Request>,
) -> Result<Json<Measured>, Refusal> {
    let starting = || (StatusCode::SERVICE_UNAVAILABLE, "the gateway is still starting".to_owned());
    link_test::run(context.get().ok_or_else(starting)?, request).await.map(Json)
}
