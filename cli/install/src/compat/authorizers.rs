//! The refused filters that deny requests. An upgrade uses [`crate::denials`], which knows all kinds of guards.

use anyhow::Result;
use isthmus_access::json::full_name;
use isthmus_config::analysis::{InputFile, Message, analyze};
use isthmus_kubernetes::kubectl::dynamic::DynamicClient;
use serde_json::Value;

use crate::istio_objects::{ENVOY_FILTER, TRAFFIC_EXTENSION, list};

/// Describes the refused EnvoyFilters and TrafficExtensions of all namespaces in whose place requests are denied.
///
/// # Errors
/// If a kind cannot be listed.
pub async fn refused_authorizers(client: &DynamicClient) -> Result<Vec<String>> {
    let mut described = denials(list(client, ENVOY_FILTER, None).await?)?;
    described.extend(denials(list(client, TRAFFIC_EXTENSION, None).await?)?);
    Ok(described)
}

pub(crate) fn denials(filters: Vec<Value>) -> Result<Vec<String>> {
    let as_file = |filter: Value| InputFile { name: full_name(&filter), text: Ok(filter.to_string()), is_found: false };
    let files: Vec<_> = filters.into_iter().map(as_file).collect();
    let messages = analyze(&files, "default")?.messages;
    Ok(messages.iter().filter(|message| message.is_denial()).map(Message::text).collect())
}
