//! A `v1` Secret. Only certificates and keys in the layouts that Istio reads are kept, and no error quotes its data.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_mesh::model::credential::{MAX_BYTES, Pem, without_byte_order_marks};
use serde::Deserialize;

/// What the mesh reads of a Secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Document")]
pub struct Secret {
    /// Its certificates and its key.
    pub pem: Pem,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Document {
    data: BTreeMap<String, Option<String>>,
    string_data: BTreeMap<String, Option<String>>,
}

impl Document {
    fn text(&self, key: &str) -> Option<String> {
        let decoded = || String::from_utf8(decode(self.data.get(key)?.as_ref()?)?).ok();
        let text = self.string_data.get(key).cloned().flatten().or_else(decoded)?;
        (text.len() <= MAX_BYTES).then(|| without_byte_order_marks(&text))
    }
}

impl From<Document> for Secret {
    fn from(document: Document) -> Self {
        let pair = |(chain, key)| document.text(chain).zip(document.text(key));
        let layouts = [("cert", "key"), ("tls.crt", "tls.key")];
        let (chain, private_key) = layouts.into_iter().find_map(pair).unwrap_or_default();
        let first = |keys: [&str; 2]| keys.into_iter().find_map(|key| document.text(key)).unwrap_or_default();
        let (roots, revocations) = (first(["cacert", "ca.crt"]), first(["crl", "ca.crl"]));
        Self { pem: Pem { chain, private_key, roots, revocations } }
    }
}

impl Secret {
    /// Returns its content if that has a certificate and a key.
    ///
    /// # Errors
    /// Says what is missing.
    pub fn key_pair(&self) -> Result<Pem, String> {
        check_key_pair(&self.pem).map(|()| self.pem.clone())
    }
}

/// Checks the form of certificate and key. The proxy checks that they belong together.
pub(crate) fn check_key_pair(pem: &Pem) -> Result<(), String> {
    if !has_section(&pem.chain, "CERTIFICATE") {
        return Err("it has no certificate with a key; put them in PEM under tls.crt and tls.key".into());
    }
    if !["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"].iter().any(|label| has_section(&pem.private_key, label)) {
        return Err("its key cannot be read; put it in PEM and without a passphrase under tls.key".into());
    }
    Ok(())
}

/// Checks the form of the roots.
pub(crate) fn check_roots(pem: &Pem) -> Result<(), String> {
    let reason = "it has no CA certificate to verify clients by; put one in PEM under ca.crt";
    if has_section(&pem.roots, "CERTIFICATE") { Ok(()) } else { Err(reason.into()) }
}

/// Returns true if the first PEM section with this label holds an ASN.1 sequence.
fn has_section(text: &str, label: &str) -> bool {
    let rest = text.split_once(&format!("-----BEGIN {label}-----")).map(|(_, rest)| rest);
    let body = rest.and_then(|rest| decode(rest.split_once(&format!("-----END {label}-----"))?.0));
    body.is_some_and(|der| der.first() == Some(&0x30))
}

fn decode(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text.split_ascii_whitespace().collect::<String>()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_are_removed() {
        let data = [("ca.crt".to_owned(), Some(STANDARD.encode("\u{feff}one\r\n\u{feff}two")))].into();
        assert_eq!(Secret::from(Document { data, ..Document::default() }).pem.roots, "one\r\ntwo");
    }
}
