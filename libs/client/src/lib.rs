//! HTTP client for the admin endpoints of a mesh. The CLI uses it against production clusters and local meshes alike;
//! `isthmus up` uses it to join the clusters that it starts.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`admin`] | requests with JSON to any admin endpoint, and requests through a sidecar |
//! | [`lines`] | responses that do not end, line by line |
//! | [`federation`] | requests to federation members: bootstrap, token, join, eject, ... |

pub mod admin;
pub mod federation;
pub mod lines;
