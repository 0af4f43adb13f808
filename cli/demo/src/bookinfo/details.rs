//! The details service: the details of a book.

use http::StatusCode;
use serde_json::json;

use crate::{
    application::Application,
    reply::{Reply, json as reply_json},
};

pub(super) fn answer(application: &Application, id: u64) -> Reply {
    let details = json!({
        "id": id,
        "author": "William Shakespeare",
        "year": 1595,
        "type": "paperback",
        "pages": 200,
        "publisher": "PublisherA",
        "language": "English",
        "ISBN-10": "1234567890",
        "ISBN-13": "123-1234567890",
        "servedBy": application.server_info,
    });
    reply_json(StatusCode::OK, &details)
}
