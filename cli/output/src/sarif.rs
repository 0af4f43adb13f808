//! The frame of a log in SARIF 2.1.0, which code scanning services and editors read.

use std::collections::BTreeSet;

use isthmus_config::analysis::Level;
use serde_json::{Value, json};

/// Returns the log of one run of a command. Each `ruleId` among the results becomes a rule.
pub fn log(command: &str, results: &[Value]) -> Value {
    let codes: BTreeSet<_> = results.iter().filter_map(|result| result.get("ruleId")?.as_str()).collect();
    let rules: Vec<_> = codes.iter().map(|code| json!({ "id": code })).collect();
    json!({
        "$schema": "https://json.schemastore.org/sarif-2.1.0.json",
        "version": "2.1.0",
        "runs": [{
            "tool": { "driver": { "name": command, "version": env!("CARGO_PKG_VERSION"), "rules": rules } },
            "results": results,
        }],
    })
}

/// Returns SARIF's name of a level.
pub fn level(level: Level) -> &'static str {
    match level {
        Level::Info => "note",
        Level::Warning => "warning",
        Level::Error => "error",
    }
}
