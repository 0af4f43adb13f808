//! What Istio's sidecar does to each request that it sends. Istio's servers rely on it, so a proxy that calls them does the
//! same.

use isthmus_http::{
    RequestHead,
    headers::{CLIENT_CERTIFICATE, FORWARDED_PROTO},
};

use crate::config::Settings;

/// Returns the head of a request as a pod of Istio's gets it.
pub(crate) fn for_istio(config: &Settings, head: &RequestHead) -> RequestHead {
    let mut head = head.clone();
    // Istio's server keeps what a client with mutual TLS writes here. An ingress has set the header itself.
    if config.ingress.is_none() {
        head.headers.remove_spellings(CLIENT_CERTIFICATE);
    }
    // Envoy would take the scheme from the mutual TLS, and tell the application that its caller has used HTTPS.
    if !head.headers.contains(FORWARDED_PROTO) {
        head.headers.append(FORWARDED_PROTO, b"http");
    }
    head
}
