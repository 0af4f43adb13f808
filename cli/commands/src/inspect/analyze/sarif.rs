//! Messages as a log in SARIF, each with its file and line.

use isthmus_config::analysis::Message;
use isthmus_output::sarif;
use serde_json::{Value, json};

use crate::inspect::url::percent_encode;

pub fn log(messages: &[Message]) -> Value {
    sarif::log("isthmus analyze", &messages.iter().map(result).collect::<Vec<_>>())
}

fn result(message: &Message) -> Value {
    let scheme = if message.file.starts_with('/') { "file://" } else { "" };
    json!({
        "ruleId": message.code.name,
        "level": sarif::level(message.level),
        "message": { "text": message.text() },
        "locations": [{ "physicalLocation": {
            "artifactLocation": { "uri": format!("{scheme}{}", percent_encode(&message.file)) },
            "region": { "startLine": message.line.max(1) },
        }}],
        "properties": { "tags": message.code.istio.as_slice() },
    })
}
