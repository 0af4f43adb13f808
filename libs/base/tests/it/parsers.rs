//! Parsers of files and messages accept any input: the result is a value or an error that names the problem, never a panic.

use std::{path::Path, time::SystemTime};

use isthmus_base::{
    config::{Common, parse_yaml},
    enrolment::Enrolment,
    gateway_credential, tls,
    trust::TrustRoots,
};
use isthmus_wire::tunnel::SignedHeader;
use proptest::prelude::*;
use rustls_pki_types::CertificateDer;

const VALID: &str = "mesh: mesh.local\ncluster: us-east\nlocality: {region: us-east, zone: us-east-a}\nname: x\n\
                    address: 127.1.1.1\nstate_dir: /s\nenrolment: /e\n";

proptest! {
    #[test]
    fn any_text_as_configuration_is_parsed_or_refused_with_the_file_name(text in "\\PC{0,200}", yaml in "[ \\-a-z:{}\\[\\]&*!|>'\"#%@\n]{0,120}") {
        for text in [text, yaml.clone(), format!("{VALID}{yaml}")] {
            if let Err(error) = parse_yaml::<Common>(Path::new("role.yaml"), &text) {
                prop_assert!(error.to_string().starts_with("role.yaml:"), "{error}");
            }
        }
    }

    #[test]
    fn a_valid_file_with_a_changed_character_is_parsed_or_refused_with_the_file_name(at in any::<proptest::sample::Index>(), character: char) {
        let mut text: Vec<char> = VALID.chars().collect();
        let at = at.index(text.len());
        text[at] = character;
        let text: String = text.into_iter().collect();
        if let Err(error) = parse_yaml::<Common>(Path::new("role.yaml"), &text) {
            prop_assert!(error.to_string().starts_with("role.yaml:"), "{error}");
        }
    }

    #[test]
    fn random_bytes_are_no_gateway_credential_certificate_or_chain(header in proptest::collection::vec(any::<u8>(), 0..100), ticket in proptest::collection::vec(any::<u8>(), 0..100), mac in proptest::collection::vec(any::<u8>(), 0..40)) {
        let signed = SignedHeader { header: header.clone(), ticket, mac, ..SignedHeader::default() };
        prop_assert!(gateway_credential::verify_signed_header(&[vec![1; 32]], &signed, SystemTime::now()).is_err());
        let certificate = CertificateDer::from(header);
        prop_assert!(tls::claimed_spiffe_id(&certificate).is_err());
        prop_assert!(tls::verify_chain(&TrustRoots::new(), &[certificate.clone(), certificate], SystemTime::now()).is_err());
    }

    #[test]
    fn random_bytes_in_an_enrolment_file_are_refused_with_its_name(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("enrolment.json");
        std::fs::write(&file, bytes).unwrap();
        let error = Enrolment::read(&file).unwrap_err().to_string();
        prop_assert!(error.contains("enrolment.json"), "{error}");
    }
}

#[test]
fn yaml_with_exponential_aliases_or_deep_nesting_is_refused() {
    let mut aliases = String::from("a0: &a0 [x, x]\n");
    for depth in 1..40 {
        let below = depth - 1;
        aliases.push_str(&format!("a{depth}: &a{depth} [*a{below}, *a{below}, *a{below}, *a{below}]\n"));
    }
    let nested = format!("name: {}{}", "[".repeat(100_000), "]".repeat(100_000));
    for text in [aliases, nested, "- ".repeat(50_000), "{a: ".repeat(50_000)] {
        let error = parse_yaml::<Common>(Path::new("role.yaml"), &text).unwrap_err().to_string();
        assert!(error.starts_with("role.yaml:") && error.len() < 1_000, "{error:.300}");
    }
}
