//! Reads YAML as Helm does, which follows version 1.1: `yes` is true, and `010` is eight.

use serde_json::Value;
use serde_saphyr::{DuplicateKeyPolicy, UserMessageFormatter};

/// Returns the documents of a file that are not empty. An error names the line.
pub fn documents(text: &str) -> Result<Vec<Value>, String> {
    parse(text, DuplicateKeyPolicy::Error)
}

/// Does the same for the output of a template, in which a user's label or annotation overrides the chart's own.
pub fn rendered_documents(text: &str) -> Result<Vec<Value>, String> {
    parse(text, DuplicateKeyPolicy::LastWins)
}

fn parse(text: &str, policy: DuplicateKeyPolicy) -> Result<Vec<Value>, String> {
    let options = serde_saphyr::options! { duplicate_keys: policy, legacy_octal_numbers: true, with_snippet: false };
    let mut documents: Vec<Value> = serde_saphyr::from_multiple_with_options(text, options)
        .map_err(|error| error.render_with_formatter(&UserMessageFormatter))?;
    documents.retain(|document| !document.is_null());
    Ok(documents)
}
