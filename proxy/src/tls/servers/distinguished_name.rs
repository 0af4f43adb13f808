//! Writes the subject or issuer of a certificate as Envoy does: by RFC 2253, with the choices of BoringSSL. Applications
//! compare these texts with their own lists.

use isthmus_lua::Subject;
use x509_parser::{
    asn1_rs::{Any, Tag, ToDer},
    x509::{AttributeTypeAndValue, X509Name},
};

const SHORT_NAMES: [(&str, &str); 26] = [
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.3", "mail"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("1.2.840.113549.1.9.1", "emailAddress"),
    ("1.2.840.113549.1.9.2", "unstructuredName"),
    ("2.5.4.3", "CN"),
    ("2.5.4.4", "SN"),
    ("2.5.4.5", "serialNumber"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "street"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.12", "title"),
    ("2.5.4.13", "description"),
    ("2.5.4.15", "businessCategory"),
    ("2.5.4.17", "postalCode"),
    ("2.5.4.18", "postOfficeBox"),
    ("2.5.4.20", "telephoneNumber"),
    ("2.5.4.41", "name"),
    ("2.5.4.42", "GN"),
    ("2.5.4.43", "initials"),
    ("2.5.4.44", "generationQualifier"),
    ("2.5.4.46", "dnQualifier"),
    ("2.5.4.65", "pseudonym"),
];

/// Returns the parts of a name, the last one first. The text has only printable ASCII, and no quote without a backslash.
pub(super) fn text(name: &X509Name<'_>) -> String {
    let parts = name.iter().map(|part| reversed(part.iter().map(attribute), "+"));
    reversed(parts, ",")
}

/// Returns the parts that scripts can read. As in Envoy, the last of several common names counts.
pub(super) fn parsed(name: &X509Name<'_>) -> Subject {
    Subject {
        common_name: name.iter_common_name().last().and_then(|part| decode(part.attr_value())).unwrap_or_default(),
        organizations: name.iter_organization().filter_map(|part| decode(part.attr_value())).collect(),
    }
}

fn reversed(items: impl Iterator<Item = String>, separator: &str) -> String {
    let mut items: Vec<_> = items.collect();
    items.reverse();
    items.join(separator)
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let id = attribute.attr_type().to_id_string();
    let value = attribute.attr_value();
    let name = SHORT_NAMES.iter().find(|(own, _)| *own == id).map(|(_, name)| *name);
    if let Some((name, text)) = name.zip(decode(value)) {
        return format!("{name}={}", escape(&text));
    }
    // A value of an unknown attribute or type is written as its encoding (RFC 2253, 2.4).
    let encoded: String = value.to_der_vec().iter().flatten().map(|byte| format!("{byte:02X}")).collect();
    format!("{}=#{encoded}", name.unwrap_or(&id))
}

fn decode(value: &Any<'_>) -> Option<String> {
    let bytes_of_letter = match value.tag() {
        Tag::Utf8String => return String::from_utf8(value.data.to_vec()).ok(),
        Tag::PrintableString | Tag::Ia5String | Tag::T61String | Tag::NumericString | Tag::VisibleString => 1,
        Tag::BmpString => 2,
        Tag::UniversalString => 4,
        _ => return None,
    };
    let letter = |bytes: &[u8]| char::from_u32(bytes.iter().fold(0, |code, byte| code << 8 | u32::from(*byte)));
    value.data.chunks(bytes_of_letter).map(letter).collect()
}

fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (index, byte) in text.bytes().enumerate() {
        let is_special = b",+\"\\<>;".contains(&byte)
            || index == 0 && b"# ".contains(&byte)
            || index + 1 == text.len() && byte == b' ';
        match byte {
            _ if is_special => escaped.extend(['\\', char::from(byte)]),
            b' '..=b'~' => escaped.push(char::from(byte)),
            _ => escaped.push_str(&format!("\\{byte:02X}")),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair};

    use super::*;

    /// The expected texts are those that Envoy 1.40 writes for such subjects.
    #[test]
    fn a_subject_is_escaped_as_envoy_does() {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = DistinguishedName::new();
        let name = &mut parameters.distinguished_name;
        name.push(DnType::StateOrProvinceName, "a;b");
        name.push(DnType::LocalityName, DnValue::BmpString("Köln".try_into().unwrap()));
        name.push(DnType::OrganizationName, "Shops, Inc.");
        name.push(DnType::OrganizationalUnitName, r##"#a "q" \ <b>= "##);
        name.push(DnType::CommonName, "till\r\n7");
        name.push(DnType::CustomDnType(vec![2, 5, 4, 97]), "oi");
        let certificate =
            parameters.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap();
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate.der()).unwrap();
        let wanted =
            r##"2.5.4.97=#0C026F69,CN=till\0D\0A7,OU=\#a \"q\" \\ \<b\>=\ ,O=Shops\, Inc.,L=K\C3\B6ln,ST=a\;b"##;
        assert_eq!(text(parsed.subject()), wanted);
        let unescaped = Subject { common_name: "till\r\n7".into(), organizations: vec!["Shops, Inc.".into()] };
        assert_eq!(super::parsed(parsed.subject()), unescaped);
    }
}
