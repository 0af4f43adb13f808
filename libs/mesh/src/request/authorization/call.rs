//! A request or a connection as policies see it, and the values of its attributes.

use std::{cell::OnceCell, net::IpAddr, sync::Arc};

use smallvec::SmallVec;

use super::{
    address_doubts::{ANY_ADDRESS, AddressDoubts, Doubt},
    header_lines::HeaderLines,
    trust_domains::{ANY_CLUSTER, TrustDomains},
};
use crate::{
    model::ingress::Normalization,
    name::SpiffeId,
    policy_attribute::{Attribute, pattern::Value},
    request::{
        claims::Claims,
        path::{Alternative, alternatives},
        route::{RequestHead, split_authority},
    },
};

/// What the destination knows of a request or a connection. An address is `None` if it is not known.
#[derive(Clone, Copy, Default)]
pub struct Call<'a> {
    /// The identity in the caller's verified certificate.
    pub peer: Option<&'a SpiffeId>,
    /// True if Istio has issued that certificate. Its clusters share a root, so the caller may be in any of them.
    pub is_from_istio: bool,
    /// The address of the connection's peer.
    pub source_ip: Option<IpAddr>,
    /// The address of the original client, by trusted `X-Forwarded-For` or the PROXY protocol, or else the peer's.
    pub remote_ip: Option<IpAddr>,
    /// What else these two addresses may be.
    pub doubts: AddressDoubts,
    /// The address of the workload.
    pub destination_ip: Option<IpAddr>,
    /// The port of the workload.
    pub port: u16,
    /// The server name of the TLS handshake.
    pub sni: Option<&'a str>,
    /// The request, with its path normalised. `None`: a TCP connection.
    pub http: Option<&'a RequestHead<'a>>,
    /// The claims of the request's verified JWT.
    pub claims: Option<&'a Claims>,
    /// The claims of its further verified JWTs. They count only towards a denial.
    pub further_claims: &'a [Arc<Claims>],
}

impl<'a> Call<'a> {
    /// Returns the claims of each token, with the form of their values.
    pub(super) fn tokens(&self) -> impl Iterator<Item = (&'a Claims, Form)> + use<'a> {
        let further = self.further_claims.iter().map(|claims| (&**claims, Form::Derived));
        self.claims.map(|claims| (claims, Form::Plain)).into_iter().chain(further)
    }
}

/// How a value relates to what the caller sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// The value as it is.
    Plain,
    /// One line of a header that has several.
    Line,
    /// What an application may take it for, such as a host without its port. It counts only towards a denial.
    Derived,
    /// What an application may use in its place: a path with a disguised `..` resolved, or `x_a` beside `x-a`. It counts
    /// towards a denial, and a match in the caller's favour must hold for it too.
    Substitute,
}

/// Reads the attributes of a call.
pub(super) struct Attributes<'a> {
    pub(super) call: &'a Call<'a>,
    trust_domains: &'a TrustDomains,
    normalization: Normalization,
    principals: OnceCell<SmallVec<[String; 2]>>,
    other_paths: OnceCell<Vec<Alternative>>,
    header_lines: OnceCell<HeaderLines>,
}

impl<'a> Attributes<'a> {
    pub(super) fn new(call: &'a Call<'a>, trust_domains: &'a TrustDomains, normalization: Normalization) -> Self {
        Self {
            call,
            trust_domains,
            normalization,
            principals: OnceCell::new(),
            other_paths: OnceCell::new(),
            header_lines: OnceCell::new(),
        }
    }

    /// Returns `None` for a TCP connection.
    pub(super) fn header_lines(&self) -> Option<&HeaderLines> {
        self.call.http.map(|request| self.header_lines.get_or_init(|| HeaderLines::of(request)))
    }

    /// Visits the values of an attribute. One that the call lacks has none.
    pub(super) fn each(&self, attribute: &Attribute, visit: &mut dyn FnMut(Value<'_>, Form)) {
        match attribute {
            Attribute::SourceIp => each_address(self.call.source_ip, self.call.doubts.source, visit),
            Attribute::RemoteIp => each_address(self.call.remote_ip, self.call.doubts.remote, visit),
            Attribute::DestinationIp => each_address(self.call.destination_ip, Doubt::None, visit),
            _ => {
                self.each_text(attribute, &mut |text, form| visit(Value::Text(text), form));
            }
        }
    }

    fn each_text(&self, attribute: &Attribute, visit: &mut impl FnMut(&str, Form)) -> Option<()> {
        let Call { peer, port, sni, http, .. } = *self.call;
        let mut plain = |text: &str| visit(text, Form::Plain);
        match attribute {
            Attribute::Principal => self.principals(peer?).for_each(|(name, form)| visit(name, form)),
            Attribute::TrustDomain => {
                for (name, form) in self.principals(peer?) {
                    visit(name.split('/').next()?, form);
                }
            }
            Attribute::Namespace => plain(peer?.namespace()),
            Attribute::ServiceAccount => plain(&[peer?.namespace(), peer?.service_account()].join("/")),
            Attribute::Cluster if self.call.is_from_istio => visit(peer.map(|_| ANY_CLUSTER)?, Form::Derived),
            Attribute::Cluster => plain(self.trust_domains.cluster_of(peer?.trust_domain().as_str())?),
            Attribute::Port => plain(itoa::Buffer::new().format(port)),
            Attribute::Sni => plain(sni?),
            Attribute::Method => plain(http?.method),
            Attribute::Path => self.each_path(http?.path_and_query().0, visit),
            Attribute::Host => each_host(&http?.authority.to_ascii_lowercase(), visit),
            Attribute::Header(name) if name == "host" || name == ":authority" => each_host(http?.authority, visit),
            Attribute::Header(name) if is_pseudo_header(name) => plain(&http?.header(name)?),
            Attribute::Header(name) => each_line(http?, self.header_lines()?, name, visit),
            Attribute::Claim(path) => {
                self.call.tokens().for_each(|(claims, form)| each_claim(claims, path, form, visit));
            }
            Attribute::RequestPrincipal => {
                self.call.tokens().for_each(|(claims, form)| each_request_principal(claims, form, visit));
            }
            Attribute::SourceIp | Attribute::RemoteIp | Attribute::DestinationIp | Attribute::Unknown(_) => {}
        }
        Some(())
    }

    fn each_path(&self, path: &str, visit: &mut impl FnMut(&str, Form)) {
        visit(path, Form::Plain);
        for other in self.other_paths.get_or_init(|| alternatives(path, self.normalization)) {
            visit(&other.path, if other.is_traversal { Form::Substitute } else { Form::Derived });
        }
    }

    /// Returns the caller's principal under each name of its trust domain.
    fn principals(&self, peer: &SpiffeId) -> impl Iterator<Item = (&str, Form)> {
        let domains = self.trust_domains;
        let is_from_istio = self.call.is_from_istio;
        let principal = |domain: &String| [domain, "ns", peer.namespace(), "sa", peer.service_account()].join("/");
        let all = || {
            let domain = peer.trust_domain().as_str();
            let names = if is_from_istio { domains.names_in_istio(domain) } else { domains.names_of(domain) };
            names.iter().map(principal).collect()
        };
        // Istio's certificate does not prove that the caller is in a cluster of this mesh, but it may be.
        let is_unproven = move |name: &str| {
            is_from_istio && name.split('/').next().is_some_and(|domain| domains.cluster_of(domain).is_some())
        };
        let with_form = move |name| (name, if is_unproven(name) { Form::Derived } else { Form::Plain });
        self.principals.get_or_init(all).iter().map(String::as_str).map(with_form)
    }
}

/// Returns true if a request has this header apart from its list of fields.
pub(super) fn is_pseudo_header(name: &str) -> bool {
    name == "host" || name.starts_with(':')
}

fn each_address(address: Option<IpAddr>, doubt: Doubt, visit: &mut dyn FnMut(Value<'_>, Form)) {
    visit(Value::Address(address.map(|address| address.to_canonical())), Form::Plain);
    match doubt {
        Doubt::None => {}
        Doubt::Named(address) => visit(Value::Address(Some(address.to_canonical())), Form::Derived),
        Doubt::Any => visit(Value::Text(ANY_ADDRESS), Form::Derived),
    }
}

fn each_claim(claims: &Claims, path: &[String], form: Form, visit: &mut impl FnMut(&str, Form)) {
    for item in claims.items(path) {
        match item.as_str() {
            Some(text) => visit(text, form),
            // Istio matches only strings, but whoever denies "false" also means the boolean.
            None if item.is_boolean() || item.is_number() => visit(&item.to_string(), Form::Derived),
            None => {}
        }
    }
}

fn each_request_principal(claims: &Claims, form: Form, visit: &mut impl FnMut(&str, Form)) {
    let Some(issuer) = claims.text("iss") else { return };
    let subject = claims.text("sub");
    // A token without a subject has no principal, but a denial of `<issuer>/*` is meant for it too.
    let form = if subject.is_some() { form } else { Form::Derived };
    let subject = subject.unwrap_or_default();
    visit(&[issuer, subject].join("/"), form);
    // After an issuer that ends with a slash, the second slash is easily left out.
    if issuer.ends_with('/') {
        visit(&[issuer, subject].concat(), Form::Derived);
    }
}

fn each_host(authority: &str, visit: &mut impl FnMut(&str, Form)) {
    visit(authority, Form::Plain);
    let (host, port) = split_authority(authority);
    let name = host.trim_end_matches('.').to_ascii_lowercase();
    if name != authority {
        visit(&name, Form::Derived);
    }
    if let Some(port) = port.filter(|_| name != host || authority.contains(":0")) {
        visit(&format!("{name}:{port}"), Form::Derived);
    }
}

fn each_line(request: &RequestHead<'_>, lines: &HeaderLines, name: &str, visit: &mut impl FnMut(&str, Form)) {
    let joined = request.headers.value(name).unwrap_or_default();
    let mut has_several = false;
    for (own, line) in lines.named(name) {
        let form = match own.eq_ignore_ascii_case(name) {
            true if line.len() == joined.len() => Form::Plain,
            true => Form::Line,
            false => Form::Substitute,
        };
        has_several |= form == Form::Line;
        visit(line, form);
        if line.contains(',') || line.trim() != line {
            line.split(',').for_each(|item| visit(item.trim(), Form::Derived));
        }
    }
    if has_several {
        visit(&joined, Form::Derived);
    }
}
