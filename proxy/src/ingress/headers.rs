//! What changes in a message at the edge of the mesh: the ingress says who the client is, a client says nothing that only
//! proxies may say, and it learns nothing of what is inside.

use std::net::IpAddr;

use isthmus_http::{
    Body, Headers, RequestHead, Response,
    headers::{CLIENT_CERTIFICATE, FORWARDED_PROTO, is_spelling},
};
use isthmus_mesh::{
    model::{
        filter::ConnectionSettings,
        ingress::{ClientCertDetails, Normalization},
    },
    request::ingress::{ForwardedClient, forwarded_client},
};

use crate::protocol::{
    canonical::canonicalize,
    headers::EXTERNAL_ADDRESS,
    mesh_headers::{self, RESPONSE_FLAGS},
};

const FORWARDED_FOR: &str = "x-forwarded-for";
const REQUEST_ID: &str = "x-request-id";
/// The flags of responses whose text was configured, or is about the request alone.
const PUBLIC_FLAGS: [&str; 3] = ["FI", "RL", "DPE"];

/// Normalises the path, and refuses what routes and servers might read differently.
pub(super) fn normalize(head: &mut RequestHead, mode: Normalization) -> Result<(), &'static str> {
    canonicalize(head, mode)?;
    // The next connection has its own.
    head.scheme = None;
    Ok(())
}

/// The other end of a connection: a client, or a proxy in front.
pub(super) struct Peer {
    pub(super) address: IpAddr,
    /// The address, formatted once for all requests.
    pub(super) text: String,
    pub(super) has_tls: bool,
    /// True if it has proven an identity of this cluster.
    pub(super) is_of_mesh: bool,
    /// Its element of `x-forwarded-client-cert`.
    pub(super) certificate: Option<String>,
}

impl Peer {
    /// Sets the fields that name the client. Returns its address and its scheme, as far as they can be trusted. The address
    /// is `None` if a trusted proxy does not tell it.
    pub(super) fn describe_in(
        &self,
        headers: &mut Headers,
        settings: &ConnectionSettings,
    ) -> (Option<IpAddr>, &'static str) {
        let trusts_peer = settings.trusts_peer == Some(true);
        let trusted_proxies = settings.trusted_proxies.unwrap_or(0).saturating_add(trusts_peer.into());
        let forwarded_for = joined(headers, FORWARDED_FOR);
        let client = forwarded_client(&forwarded_for, trusted_proxies);
        let said = Some(headers.text_of(FORWARDED_PROTO)).filter(|it| trusted_proxies > 0 && !it.is_empty());
        let scheme =
            if said.map_or(self.has_tls, |said| said.eq_ignore_ascii_case("https")) { "https" } else { "http" };
        let certificates = self.certificates(headers, settings.client_certificate.unwrap_or_default());
        let keeps_id = trusts_peer || settings.keeps_request_id == Some(true);
        let is_kept_id = |name: &[u8], value: &[u8]| {
            keeps_id && name.eq_ignore_ascii_case(REQUEST_ID.as_bytes()) && !value.is_empty()
        };
        headers.retain(|name, value| is_kept_id(name, value) || !self.must_not_say(name));
        if !trusts_peer && settings.skips_forwarded_for != Some(true) {
            headers.append(FORWARDED_FOR, appended(forwarded_for, &self.text).as_bytes());
        } else if !forwarded_for.is_empty() {
            headers.append(FORWARDED_FOR, forwarded_for.as_bytes());
        }
        headers.append(FORWARDED_PROTO, scheme.as_bytes());
        let address = match client {
            ForwardedClient::Peer => {
                headers.append(EXTERNAL_ADDRESS, self.text.as_bytes());
                Some(self.address)
            }
            ForwardedClient::Named(address) => {
                headers.append(EXTERNAL_ADDRESS, address.to_string().as_bytes());
                Some(address)
            }
            // Without the field, sidecars too count the client as not known.
            ForwardedClient::Unknown => None,
        };
        if !certificates.is_empty() {
            headers.append(CLIENT_CERTIFICATE, certificates.as_bytes());
        }
        (address, scheme)
    }

    fn certificates(&self, headers: &Headers, mode: ClientCertDetails) -> String {
        let sent = || joined(headers, CLIENT_CERTIFICATE);
        match (mode, &self.certificate) {
            (ClientCertDetails::AlwaysForwardOnly, _) | (ClientCertDetails::ForwardOnly, Some(_)) => sent(),
            (ClientCertDetails::Sanitize, _) | (_, None) => String::new(),
            (ClientCertDetails::AppendForward, Some(own)) => appended(sent(), own),
            (ClientCertDetails::SanitizeSet | ClientCertDetails::Undefined, Some(own)) => own.clone(),
        }
    }

    fn must_not_say(&self, name: &[u8]) -> bool {
        [FORWARDED_FOR, FORWARDED_PROTO, CLIENT_CERTIFICATE].iter().any(|own| is_spelling(name, own))
            || [mesh_headers::PREFIX, "x-envoy-"].iter().any(|prefix| has_prefix(name, prefix))
            || !self.is_of_mesh && is_spelling(name, REQUEST_ID)
    }

    /// Removes the fields of the mesh, and the names and addresses in its errors. Spans have them.
    pub(super) fn hide_mesh_in(&self, response: &mut Response) {
        let flag = response.headers.text_of(RESPONSE_FLAGS);
        if !flag.is_empty() && !self.is_of_mesh && !PUBLIC_FLAGS.contains(&flag) {
            let text = format!("{} ({flag})", if flag == "NR" { "no route" } else { "upstream unavailable" });
            if response.headers.contains("grpc-status") {
                response.headers.set("grpc-message", text.as_bytes());
            } else {
                response.headers.remove("content-length");
                response.body = Body::from_bytes((text + "\n").into());
            }
        }
        response.headers.retain(|name, _| !has_prefix(name, mesh_headers::PREFIX));
    }
}

fn has_prefix(name: &[u8], prefix: &str) -> bool {
    name.get(..prefix.len()).is_some_and(|start| is_spelling(start, prefix))
}

fn joined(headers: &Headers, name: &str) -> String {
    headers.values_of(name).fold(String::new(), |list, value| appended(list, &String::from_utf8_lossy(value)))
}

fn appended(list: String, item: &str) -> String {
    if list.is_empty() { item.into() } else { list + "," + item }
}
