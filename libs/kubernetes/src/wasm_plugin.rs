//! A WasmPlugin counts as a TrafficExtension, which is its successor. Both may have the same name, so the key of a plugin
//! ends with a mark that no name can have.

pub(crate) use isthmus_config::resource::istio::traffic_extension::WASM_PLUGIN as KIND;
use kube::api::ApiResource;

use crate::kind::Kind;

pub(crate) const CRD: &str = "wasmplugins.extensions.istio.io";
pub(crate) const MARK: &str = "~wasmplugin";

pub(crate) fn api_resource(version: &str) -> ApiResource {
    ApiResource { kind: KIND.into(), plural: "wasmplugins".into(), ..Kind::TrafficExtension.api_resource(version) }
}
