//! What a proxy does beside serving traffic: it follows the control plane and the gateways, exports telemetry, and
//! answers the queries of operators and of the application.

pub(crate) mod background;
pub(crate) mod control_client;
pub(crate) mod description;
pub(crate) mod export;
pub(crate) mod gateway_client;
mod health_check;
mod open_connections;
mod pod_probes;
mod refusals;
pub(crate) mod trace;
pub(crate) mod workload_api;
