//! A request as Envoy shows it to an authorizer.

use std::collections::BTreeMap;

use isthmus_http::{RequestHead, headers::FORWARDED_PROTO};

use super::buffer::Excerpt;
use crate::security::client::Call;

/// Says whether the authorizer got only the start of the body.
pub(super) const PARTIAL_BODY: &str = "x-envoy-auth-partial-body";

/// A request that is being checked.
pub(super) struct Check<'a> {
    pub(super) call: Call<'a>,
    pub(super) head: &'a RequestHead,
    pub(super) body: Option<Excerpt>,
}

impl Check<'_> {
    pub(super) fn scheme(&self) -> &str {
        match (&self.head.scheme, self.head.headers.text_of(FORWARDED_PROTO)) {
            (Some(scheme), _) => scheme.as_str(),
            (_, forwarded @ ("http" | "https")) => forwarded,
            _ => self.call.scheme,
        }
    }

    /// Returns the headers, with names in lower case and the values of each name joined by commas.
    pub(super) fn headers(&self) -> BTreeMap<String, String> {
        let mut headers = BTreeMap::<String, String>::new();
        for (name, value) in self.head.headers.iter() {
            let entry = headers.entry(text(name).to_ascii_lowercase());
            entry.and_modify(|earlier| earlier.extend([",", &text(value)])).or_insert_with(|| text(value));
        }
        headers.entry(FORWARDED_PROTO.into()).or_insert_with(|| self.call.scheme.into());
        if self.head.is_upgrade {
            headers.insert("connection".into(), "Upgrade".into());
        }
        match &self.body {
            Some(body) => headers.insert(PARTIAL_BODY.into(), (body.received > body.bytes.len()).to_string()),
            None => headers.remove(PARTIAL_BODY),
        };
        headers
    }
}

/// Replaces each byte that is not UTF-8 by `!`. It would make the check fail, which `failOpen` takes for consent.
pub(super) fn text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| '!'));
    }
    text
}
