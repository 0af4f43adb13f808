//! What a generation tells others about itself, and the routes of its admin port.

use std::sync::Arc;

use axum::{
    Json, Router,
    http::StatusCode,
    routing::{get, post},
};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::{mpsc, oneshot, watch};

use super::{generations::Description, input::Input};
use crate::pods::{Pods, Row};

/// The state of the service after its last step.
#[derive(Clone, Debug, Default)]
pub(crate) struct Status {
    pub(crate) description: Description,
    pub(crate) has_proxy: bool,
    pub(crate) is_leader: bool,
    /// The pods without a sidecar for which the agent has work.
    pub(crate) rows: Vec<Row>,
    /// The pods that have an instance.
    pub(crate) held: Vec<HeldPod>,
}

/// A pod in `GET /generation`.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HeldPod {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) is_retired: bool,
}

impl Status {
    /// Returns the rows of all pods.
    pub(crate) fn rows_with(&self, sidecars: &Pods) -> Vec<Row> {
        let mut rows = sidecars.rows();
        if !self.is_leader {
            rows.iter_mut().for_each(Row::leave_to_leader);
        }
        rows.extend(self.rows.iter().cloned());
        rows
    }

    fn generation(&self) -> serde_json::Value {
        serde_json::json!({
            "name": self.description.name,
            "isTerminating": self.description.generation.is_terminating,
            "hasProxy": self.has_proxy,
            "pods": self.held,
        })
    }
}

pub(crate) fn routes(
    sidecars: Arc<Mutex<Pods>>,
    status: watch::Receiver<Status>,
    inputs: mpsc::Sender<Input>,
) -> Router {
    let for_pods = status.clone();
    Router::new()
        .route("/pods", get(move || std::future::ready(Json(for_pods.borrow().rows_with(&sidecars.lock())))))
        .route("/generation", get(move || std::future::ready(Json(status.borrow().generation()))))
        .route("/retire", post(move || retire(inputs.clone())))
}

async fn retire(inputs: mpsc::Sender<Input>) -> (StatusCode, String) {
    let (reply, result) = oneshot::channel();
    // If the service has ended, the request is dropped, and the generation ends anyway.
    let _ = inputs.send(Input::Retire(reply)).await;
    match result.await {
        Ok(Err(reason)) => (StatusCode::CONFLICT, format!("{reason}\n")),
        Ok(Ok(())) | Err(_) => (StatusCode::OK, "retired\n".into()),
    }
}
