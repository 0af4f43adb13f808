//! What a proxy reads of the certificate of a client.

use std::{borrow::Cow, net::IpAddr, time::Duration};

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_mesh::telemetry::attribute::{CertificateField, Value};
use x509_parser::{extensions::GeneralName, time::ASN1Time};

use super::distinguished_name;

pub(crate) struct ClientCertificate {
    /// SHA-256 of the certificate, in hex.
    pub(super) hash: String,
    /// SHA-256 of its public key, in base64.
    pub(super) key_hash: String,
    /// Its alternative names, each with its type.
    pub(super) names: Vec<(&'static str, String)>,
    subject: String,
    pub(crate) parsed_subject: isthmus_lua::Subject,
    issuer: String,
    serial: String,
    sha1: String,
    /// The start and the end of its validity, since the Unix epoch.
    not_before: Duration,
    not_after: Duration,
    base64: String,
}

impl ClientCertificate {
    pub(crate) fn parse(der: &[u8]) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        let names = certificate.subject_alternative_name().ok()?;
        Some(Self {
            hash: hex(digest(&SHA256, der).as_ref()),
            key_hash: STANDARD.encode(digest(&SHA256, certificate.public_key().raw)),
            names: names.iter().flat_map(|names| &names.value.general_names).filter_map(name).collect(),
            subject: distinguished_name::text(certificate.subject()),
            parsed_subject: distinguished_name::parsed(certificate.subject()),
            issuer: distinguished_name::text(certificate.issuer()),
            serial: hex(&certificate.serial.to_bytes_be()),
            sha1: hex(digest(&SHA1_FOR_LEGACY_USE_ONLY, der).as_ref()),
            not_before: since_epoch(certificate.validity().not_before),
            not_after: since_epoch(certificate.validity().not_after),
            base64: STANDARD.encode(der),
        })
    }

    /// Returns its element of `x-forwarded-client-cert`, in Envoy's format.
    pub(crate) fn forwarded(&self) -> String {
        let names = ["URI", "DNS"].into_iter().flat_map(|kind| self.names_of(kind).map(move |name| (kind, name)));
        let names: String = names.map(|(kind, name)| format!(";{kind}={}", escape(name, b" ,="))).collect();
        format!("Hash={};Cert=\"{}\";Subject=\"{}\"{names}", self.hash, self.pem(), self.subject)
    }

    /// Returns a field as Envoy's command operators write it. An empty one counts as missing.
    pub(crate) fn value(&self, field: CertificateField) -> Option<Value<'_>> {
        // A comma within a name would make it look like two names.
        let joined = |kind| self.names_of(kind).map(|name| escape(name, b",")).collect::<Vec<_>>().join(",");
        let text: Cow<'_, str> = match field {
            CertificateField::NotBefore => return Some(Value::Time(self.not_before)),
            CertificateField::NotAfter => return Some(Value::Time(self.not_after)),
            CertificateField::Subject => self.subject.as_str().into(),
            CertificateField::Issuer => self.issuer.as_str().into(),
            CertificateField::Serial => self.serial.as_str().into(),
            CertificateField::Sha256 => self.hash.as_str().into(),
            CertificateField::Sha1 => self.sha1.as_str().into(),
            CertificateField::Pem => self.pem().into(),
            CertificateField::DnsNames => joined("DNS").into(),
            CertificateField::FirstDnsName => self.names_of("DNS").next()?.into(),
            CertificateField::Uris => joined("URI").into(),
            CertificateField::EmailAddresses => joined("Email").into(),
            CertificateField::IpAddresses => joined("IP").into(),
        };
        (!text.is_empty()).then_some(Value::Text(text))
    }

    fn names_of(&self, kind: &'static str) -> impl Iterator<Item = &str> {
        self.names.iter().filter(move |(own, _)| *own == kind).map(|(_, name)| name.as_str())
    }

    /// Returns the certificate in PEM, percent-encoded.
    fn pem(&self) -> String {
        let lines: Vec<_> = self.base64.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
        escape(&format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n")), b" +/=")
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A time before 1970 counts as its start.
fn since_epoch(time: ASN1Time) -> Duration {
    Duration::from_secs(time.timestamp().max(0).cast_unsigned())
}

pub(super) fn name(name: &GeneralName<'_>) -> Option<(&'static str, String)> {
    Some(match *name {
        GeneralName::URI(uri) => ("URI", uri.into()),
        GeneralName::DNSName(host) => ("DNS", host.into()),
        GeneralName::RFC822Name(address) => ("Email", address.into()),
        GeneralName::IPAddress(&[a, b, c, d]) => ("IP", IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(bytes) => ("IP", IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        _ => return None,
    })
}

/// Percent-encodes what could end a value or the header, and the `further` bytes.
fn escape(text: &str, further: &[u8]) -> String {
    let is_safe = |byte: &u8| (b' '..=b'~').contains(byte) && !b"\"\\;".contains(byte) && !further.contains(byte);
    text.bytes().map(|byte| if is_safe(&byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}
