//! The ratings service: stars by reviewer.

use http::StatusCode;
use serde_json::json;

use crate::{
    application::Application,
    reply::{Reply, json as reply_json},
};

pub(super) fn answer(application: &Application, id: u64) -> Reply {
    let ratings = json!({
        "id": id,
        "ratings": { "Reviewer1": 5, "Reviewer2": 4 },
        "servedBy": application.server_info,
    });
    reply_json(StatusCode::OK, &ratings)
}
