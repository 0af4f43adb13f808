//! Messages as a log in SARIF 2.1.0, which code scanning services and editors read.

use std::collections::BTreeSet;

use isthmus_config::analysis::{Level, Message};
use serde_json::{Value, json};

use crate::inspect::url::percent_encode;

pub fn log(messages: &[Message]) -> Value {
    let codes: BTreeSet<_> = messages.iter().map(|message| message.code.name).collect();
    let rules: Vec<_> = codes.iter().map(|code| json!({ "id": code })).collect();
    json!({
        "$schema": "https://json.schemastore.org/sarif-2.1.0.json",
        "version": "2.1.0",
        "runs": [{
            "tool": { "driver": { "name": "isthmus analyze", "version": env!("CARGO_PKG_VERSION"), "rules": rules } },
            "results": messages.iter().map(result).collect::<Vec<_>>(),
        }],
    })
}

fn result(message: &Message) -> Value {
    let level = match message.level {
        Level::Info => "note",
        Level::Warning => "warning",
        Level::Error => "error",
    };
    let scheme = if message.file.starts_with('/') { "file://" } else { "" };
    json!({
        "ruleId": message.code.name,
        "level": level,
        "message": { "text": message.text() },
        "locations": [{ "physicalLocation": {
            "artifactLocation": { "uri": format!("{scheme}{}", percent_encode(&message.file)) },
            "region": { "startLine": message.line.max(1) },
        }}],
        "properties": { "tags": message.code.istio.as_slice() },
    })
}
