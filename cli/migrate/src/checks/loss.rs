//! Decides whether a message of the analysis means that a move would change behaviour. Only such a loss blocks.

use isthmus_access::json::text_at;
use isthmus_config::{
    analysis::{Level, Message, internal::Cause},
    resource::istio::security,
};
use isthmus_inject::names::ISTIO_REVISION;
use serde_json::Value;

use crate::{
    mesh::Mesh,
    objects::{kind_of, label, name_of},
};

/// The codes of messages about objects, or parts of objects, that the mesh refuses.
const REFUSALS: [&str; 5] = ["Invalid", "UnsupportedKind", "Unreadable", "ProviderNotFound", "NotEnforced"];
/// The provider that Istio has without any configuration, and that the mesh lacks.
const BUILT_IN_PROVIDER: &str = "stackdriver";

/// Returns true if the object would do something else than in Istio.
pub fn is_loss(message: &Message, cause: Option<&Cause>, object: &Value, mesh: &Mesh<'_>) -> bool {
    let code = message.code.name;
    if message.is_advice {
        return false;
    }
    if code == "ProviderNotFound" || message.code.istio == Some("IST0157") {
        // Only the `meshConfig` of one revision is read, and another may have any provider.
        return !mesh.istio.other_revisions.is_empty()
            || matches!(cause, Some(Cause::MissingProvider(name)) if is_provider_of_istio(name, mesh));
    }
    if code != "Unsupported" || !security::KINDS.contains(&kind_of(object)) {
        // A reference that leads nowhere does so in Istio too, so the move makes nothing worse.
        return message.level == Level::Error && REFUSALS.contains(&code);
    }
    if message.field == format!("metadata.labels[{ISTIO_REVISION}]") {
        return !label(object, ISTIO_REVISION).is_some_and(|revision| is_only_revision(revision, mesh));
    }
    // A security policy that loses any part may allow more. Its other reported labels and annotations decide nothing.
    !message.field.starts_with("metadata.")
}

fn is_provider_of_istio(name: &str, mesh: &Mesh<'_>) -> bool {
    let providers = mesh.istio.mesh_config.get("extensionProviders").and_then(Value::as_array);
    let mut names =
        providers.into_iter().flatten().map(|provider| text_at(provider, "/name")).chain([BUILT_IN_PROVIDER]);
    names.any(|known| known.eq_ignore_ascii_case(name))
}

/// Returns true if all of Istio's proxies belong to a revision, so that they all follow its objects.
fn is_only_revision(revision: &str, mesh: &Mesh<'_>) -> bool {
    mesh.istio.other_revisions.is_empty() && name_of(mesh.istio.config_map).strip_prefix("istio-") == Some(revision)
}
