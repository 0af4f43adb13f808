//! The call that is explained.

use std::{borrow::Cow, net::IpAddr};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use isthmus_mesh::{
    model::HeaderOperations,
    request::{
        claims::Claims,
        route::{Fields, RequestHead, Source},
    },
};

/// A request or a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// `http`, `https`, `tcp` or `tls`.
    pub scheme: String,
    /// The name or address that the client connects to. With TLS it is the server name too.
    pub host: String,
    /// The port that it connects to.
    pub port: u16,
    /// The method.
    pub method: String,
    /// The value of `Host`.
    pub authority: String,
    /// The path with its query.
    pub target: String,
    /// The other headers.
    pub headers: Vec<(String, String)>,
    /// The claims of its JWT, which counts as valid.
    pub claims: Option<Claims>,
    /// The address of the client of an ingress.
    pub client: Option<IpAddr>,
}

impl Call {
    pub(super) fn has_tls(&self) -> bool {
        matches!(self.scheme.as_str(), "https" | "tls")
    }

    pub(super) fn head<'a>(&'a self, port: u16, source: Source<'a>) -> RequestHead<'a> {
        let Self { scheme, method, authority, target, .. } = self;
        RequestHead { scheme, method, authority, target, port, headers: self, source }
    }

    /// Returns the claims of the token in `Authorization`, without verifying it.
    #[must_use]
    pub fn bearer_claims(&self) -> Option<Claims> {
        let header = self.headers.value("authorization")?;
        let payload = BASE64_URL_SAFE_NO_PAD.decode(header.strip_prefix("Bearer ")?.split('.').nth(1)?).ok()?;
        Some(Claims::new(serde_json::from_slice(&payload).ok()?, &[]))
    }

    pub(super) fn change_headers(&mut self, HeaderOperations { remove, set, add }: &HeaderOperations) {
        self.headers.retain(|(own, _)| !remove.iter().chain(set.keys()).any(|name| name.eq_ignore_ascii_case(own)));
        self.headers.extend(set.clone().into_iter().chain(add.clone()));
    }
}

impl Fields for Call {
    fn claims(&self) -> Option<&Claims> {
        self.claims.as_ref()
    }

    fn value(&self, name: &str) -> Option<Cow<'_, str>> {
        self.headers.value(name)
    }

    fn each(&self, visit: &mut dyn FnMut(&str, &str)) {
        self.headers.each(visit);
    }
}
