//! The same requests go through a sidecar and through a real Envoy that is configured as Istio configures an inbound one.

pub mod authorizer;
mod connections;
mod ext_authz;
mod lua;
mod mesh_config;
mod process;
mod protobuf;
mod raw;
mod site;
mod spelling;
mod tls_params;
