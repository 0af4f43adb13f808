//! What the controller of the Gateway API gets from control: each object with its compiled status, and the container of
//! the proxies.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use isthmus_config::compile::ingress::gateway_api::status::{Status, Statuses};
use isthmus_inject::{Values, inject_template};
use isthmus_kubernetes::{
    Cache, Kind,
    gateway_api::{Injector, Update, Updates},
    status::ObjectStatus,
};
use isthmus_runtime::config;

use super::conditions::join_messages;
use crate::objects::FileStatus;

/// Pairs the objects with their statuses. There are none before all kinds are listed: a Gateway whose class is not
/// known yet may belong to another controller.
pub(super) fn updates(cache: &Cache, invalid: &[FileStatus], statuses: &Statuses, is_beside_istio: bool) -> Updates {
    if !cache.is_complete() || !cache.is_installed(Kind::GatewayClass) {
        return None;
    }
    let invalid: BTreeMap<_, _> = invalid.iter().map(|(file, _, errors)| (file, errors)).collect();
    let update = |object: &ObjectStatus| {
        let name = object.key.document_name(object.kind);
        let mut status = statuses.get(&name).cloned();
        if let Some(errors) = invalid.get(&name) {
            // Without a valid version it is unknown whose object it is, so it is left alone. An Event has the errors.
            status.as_mut()?.reject(&format!("{}; the last valid version stays active", join_messages(*errors)));
        }
        let manual = match &status {
            Some(Status::Gateway(gateway)) => gateway.deployment.manual.as_ref(),
            _ => None,
        };
        let service = manual.and_then(|name| cache.service_status(name.namespace(), name.name())).cloned();
        Some(Update { object: object.clone(), status, service, is_beside_istio })
    };
    Some(Arc::new(cache.object_statuses().filter(|object| object.kind.is_gateway_api()).filter_map(update).collect()))
}

/// Returns the injector for the pods of Gateways, with the injection settings that `file` has now.
#[must_use]
pub fn injector(file: Option<&Path>) -> Injector {
    let file =
        file.ok_or_else(|| "control does not know the proxy's image; set `injection` in its configuration".to_owned());
    let text = file.and_then(|file| config::load_text(file).map_err(|error| error.to_string()));
    let values = text.and_then(|text| Values::from_mesh_yaml(&text).map_err(|error| error.to_string()));
    Arc::new(move |template, workload| {
        let injected = inject_template(template, Some(workload), values.as_ref().map_err(String::clone)?);
        injected.map(|injected| injected.pod).map_err(|error| error.to_string())
    })
}
