//! The same requests go through a sidecar and through a real Envoy that is configured as Istio configures an inbound one.

pub mod authorizer;
mod connections;
mod decompressor;
mod ext_authz;
mod inserted;
mod jwt_authn;
mod lua;
mod mesh_config;
mod process;
mod protobuf;
mod raw;
mod site;
mod spelling;
mod tls_params;
