//! Scripts against a host that only takes notes. The proxy's tests compare the API with Envoy's.

mod check;
mod host;
mod limits;
mod patterns;
mod sandbox;
mod variables;
