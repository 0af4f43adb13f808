//! What a proxy reads of the certificate of a client from outside the mesh.

use std::net::IpAddr;

use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine, engine::general_purpose::STANDARD};
use x509_parser::{extensions::GeneralName, x509::X509Name};

pub(crate) struct ClientCertificate {
    /// SHA-256 of the certificate, in hex.
    pub(super) hash: String,
    /// SHA-256 of its public key, in base64.
    pub(super) key_hash: String,
    /// Its alternative names, each with its type.
    pub(super) names: Vec<(&'static str, String)>,
    subject: String,
    base64: String,
}

impl ClientCertificate {
    pub(crate) fn parse(der: &[u8]) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        let names = certificate.subject_alternative_name().ok()?;
        Some(Self {
            hash: digest(&SHA256, der).as_ref().iter().map(|byte| format!("{byte:02x}")).collect(),
            key_hash: STANDARD.encode(digest(&SHA256, certificate.public_key().raw)),
            names: names.iter().flat_map(|names| &names.value.general_names).filter_map(name).collect(),
            subject: subject(certificate.subject()),
            base64: STANDARD.encode(der),
        })
    }

    /// Returns its element of `x-forwarded-client-cert`, in Envoy's format.
    pub(crate) fn forwarded(&self) -> String {
        let lines: Vec<_> = self.base64.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
        let pem = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"));
        let (pem, subject) = (escape(&pem, b" +/="), escape(&self.subject, b""));
        let names = self.names.iter().filter(|(kind, _)| ["URI", "DNS"].contains(kind));
        let names: String = names.map(|(kind, name)| format!(";{kind}={}", escape(name, b" ,="))).collect();
        format!("Hash={};Cert=\"{pem}\";Subject=\"{subject}\"{names}", self.hash)
    }
}

fn name(name: &GeneralName<'_>) -> Option<(&'static str, String)> {
    Some(match *name {
        GeneralName::URI(uri) => ("URI", uri.into()),
        GeneralName::DNSName(host) => ("DNS", host.into()),
        GeneralName::RFC822Name(address) => ("Email", address.into()),
        GeneralName::IPAddress(&[a, b, c, d]) => ("IP", IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(bytes) => ("IP", IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        _ => return None,
    })
}

/// Returns the parts of a name in the order of RFC 4514: the last one first.
fn subject(name: &X509Name<'_>) -> String {
    let text = |part| X509Name::new(vec![part], &[]).to_string().replace(',', "%2C");
    let mut parts: Vec<_> = name.iter().cloned().map(text).collect();
    parts.reverse();
    parts.join(",")
}

/// Percent-encodes what could end a value or the header, and the `further` bytes.
fn escape(text: &str, further: &[u8]) -> String {
    let is_safe = |byte: &u8| (b' '..=b'~').contains(byte) && !b"\"\\;".contains(byte) && !further.contains(byte);
    text.bytes().map(|byte| if is_safe(&byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}
