//! What all directions share to speak HTTP and TCP: detection, the server, heads, bodies, responses and byte copying.

pub(crate) mod body;
pub(crate) mod body_tunnel;
pub(crate) mod canonical;
pub(crate) mod copy;
pub(crate) mod detect;
pub(crate) mod headers;
pub(crate) mod http_server;
pub(crate) mod idle;
pub(crate) mod local_reply;
pub(crate) mod mesh_headers;
pub(crate) mod response;
