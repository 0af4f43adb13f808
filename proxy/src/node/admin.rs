//! The pods on the admin port: their list, and under `/pods/NAMESPACE/NAME` the routes that a sidecar has.

use std::convert::Infallible;

use axum::{
    Json, Router,
    body::Body,
    extract::{Path, Request, State},
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::{any, get},
};
use isthmus_runtime::metrics::{self, Format};
use serde::Serialize;
use tower::ServiceExt;

use super::{
    metrics::label,
    status::{Exposed, Phase, PodName, Statuses},
};
use crate::telemetry::Metrics;

/// An instance in `GET /pods`.
#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    pod: PodName,
    uid: String,
    phase: Phase,
    connections: usize,
    error: Option<String>,
}

/// Returns the route of the list.
pub(super) fn routes(statuses: Statuses) -> Router {
    Router::new().route("/pods", get(list)).with_state(statuses)
}

/// Returns the routes of the pods. They act in a pod's name, as `/trace` does.
pub(super) fn commands(statuses: Statuses) -> Router {
    Router::new().route("/pods/{namespace}/{name}/{*route}", any(ask_pod)).with_state(statuses)
}

async fn list(State(statuses): State<Statuses>) -> Json<Vec<Row>> {
    let rows = statuses.all().into_iter().map(|status| Row {
        pod: status.pod.get().cloned().unwrap_or_default(),
        uid: status.uid.clone(),
        phase: *status.phase.lock(),
        connections: status.connections.open(),
        error: status.error.lock().clone(),
    });
    Json(rows.collect())
}

async fn ask_pod(
    State(statuses): State<Statuses>,
    Path((namespace, name, route)): Path<(String, String, String)>,
    request: Request,
) -> Response {
    let pod = PodName { namespace, name }.qualified();
    let status = statuses.newest().remove(&pod);
    let Some(workload) = status.as_ref().and_then(|status| status.workload.get()) else {
        return (StatusCode::NOT_FOUND, "this node proxy does not serve the pod; /pods lists those that it has\n")
            .into_response();
    };
    if matches!(route.as_str(), "metrics" | "stats/prometheus") {
        return scrape(&pod, workload);
    }
    let (mut parts, body) = request.into_parts();
    let query = parts.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let Ok(uri) = format!("/{route}{query}").parse() else { return StatusCode::NOT_FOUND.into_response() };
    parts.uri = uri;
    // They have the path parameters of this route.
    parts.extensions.clear();
    workload.routes.clone().oneshot(Request::from_parts(parts, body)).await.into_response()
}

fn scrape(pod: &str, workload: &Exposed) -> Response {
    let series = Metrics::merged_text(&[(label(pod), workload.metrics.clone())], Format::Text);
    let text = metrics::pieces(workload.registry.gather(), Format::Text).chain(series);
    let body = Body::from_stream(futures_util::stream::iter(text.map(Ok::<_, Infallible>)));
    ([(CONTENT_TYPE, Format::Text.content_type())], body).into_response()
}
