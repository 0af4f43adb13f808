//! A plugin CA in the layout of Istio's `cacerts`: what is accepted, and the errors for what is refused.

use crate::crl;
mod renewal;
mod revocation;

use std::time::{Duration, SystemTime};

use crate::support::{Authority, LOCATION, plugin_ca, read_plugin};
use isthmus_base::{tls, trust::TrustRoots};
use isthmus_ca::{
    PluginCa,
    enrol::{EnrolmentRequest, mint_with_plugin},
    plugin::{CERTIFICATE, CHAIN, FileContents, KEY, ROOT},
};
use isthmus_types::name::SpiffeId;
use rcgen::{ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose};
use rustls_pki_types::{CertificateDer, pem::PemObject};
use time::OffsetDateTime;

const ISTIO_FILES: [(&str, &str); 4] = [
    (CERTIFICATE, include_str!("../istio/ca-cert.pem")),
    (KEY, include_str!("../istio/ca-key.pem")),
    (ROOT, include_str!("../istio/root-cert.pem")),
    (CHAIN, include_str!("../istio/cert-chain.pem")),
];
const RSA_PKCS8: &str = include_str!("../istio/ca-key-pkcs8.pem");
const EC_SEC1: &str = include_str!("../istio/ec-key-sec1.pem");
const HOUR: Duration = Duration::from_secs(3600);

fn istio_files() -> FileContents {
    ISTIO_FILES.map(|(name, text)| (name.to_owned(), text.as_bytes().to_vec())).into()
}

/// Returns the error after `change` was applied to the files.
fn refusal(mut files: FileContents, change: impl FnOnce(&mut FileContents)) -> String {
    change(&mut files);
    read_plugin(&files).err().unwrap().to_string()
}

fn set_file(files: &mut FileContents, name: &str, text: impl Into<Vec<u8>>) {
    files.insert(name.to_owned(), text.into());
}

#[test]
fn a_ca_made_by_istios_tools_signs_leaves_that_verify_under_it_and_its_root() {
    for key in [ISTIO_FILES[1].1, RSA_PKCS8] {
        let mut files = istio_files();
        let dir = tempfile::tempdir().unwrap();
        set_file(&mut files, KEY, key);
        let ca = plugin_ca(&dir, "east", &files);
        let id = SpiffeId::system(ca.trust_domain(), "gateway").unwrap();
        let leaf = ca.issue_local(&id).unwrap();
        let now = SystemTime::now();
        assert_eq!(tls::verify_chain(&ca.trust_roots(), leaf.chain(), now).unwrap(), id);
        let under_root = TrustRoots::from_pem(ca.trust_domain(), [ISTIO_FILES[2].1]);
        assert_eq!(tls::verify_chain(&under_root, leaf.chain(), now).unwrap(), id);
        assert_eq!(leaf.chain().len(), 2, "leaf and intermediate, without the root");
        assert_eq!(ca.roots(), [CertificateDer::from_pem_slice(ISTIO_FILES[0].1.as_bytes()).unwrap()]);
    }
}

#[test]
fn ecdsa_keys_longer_chains_and_a_self_signed_root_are_accepted() {
    let root = Authority::root(|_| {});
    let middle = root.intermediate(|params| params.distinguished_name.push(rcgen::DnType::CommonName, "Policy CA"));
    let sec1 = KeyPair::from_pem_and_sign_algo(&sec1(), &rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let low = middle.intermediate_with_key(sec1, |_| {});
    let mut files = low.files(&[&middle], &root);
    set_file(&mut files, KEY, EC_SEC1);
    let dir = tempfile::tempdir().unwrap();
    let long_chain = plugin_ca(&dir, "east", &files);
    let leaf = long_chain.issue_local(&SpiffeId::system(long_chain.trust_domain(), "gateway").unwrap()).unwrap();
    assert_eq!(leaf.chain().len(), 3);
    let under_root = TrustRoots::from_pem(long_chain.trust_domain(), [root.pem.as_str()]);
    tls::verify_chain(&under_root, leaf.chain(), SystemTime::now()).unwrap();

    let dir = tempfile::tempdir().unwrap();
    let mut files = root.files(&[], &root);
    files.remove(CHAIN);
    let self_signed = plugin_ca(&dir, "east", &files);
    let leaf = self_signed.issue_local(&SpiffeId::system(self_signed.trust_domain(), "gateway").unwrap()).unwrap();
    assert_eq!(leaf.chain().len(), 1);
    tls::verify_chain(&self_signed.trust_roots(), leaf.chain(), SystemTime::now()).unwrap();
}

/// Returns the entries of a Secret of type `kubernetes.io/tls` with this signer.
fn tls_secret(signer: &Authority, chain: &[&Authority], root: &Authority) -> FileContents {
    let chain: String = std::iter::once(&signer).chain(chain).map(|authority| authority.pem.as_str()).collect();
    let entries = [("tls.crt", &chain), ("tls.key", &signer.key), ("ca.crt", &root.pem)];
    entries.map(|(name, text)| (name.to_owned(), text.clone().into_bytes())).into()
}

#[test]
fn a_secret_of_cert_manager_is_used_before_istios_files_and_stored_under_their_names() {
    let root = Authority::root(|_| {});
    let middle = root.intermediate(|params| params.distinguished_name.push(rcgen::DnType::CommonName, "Policy CA"));
    let signer = middle.intermediate(|_| {});
    let mut files = tls_secret(&signer, &[&middle], &root);
    files.extend(istio_files());
    let dir = tempfile::tempdir().unwrap();
    let ca = plugin_ca(&dir, "east", &files);
    assert_eq!(ca.roots(), [CertificateDer::from_pem_slice(signer.pem.as_bytes()).unwrap()]);
    let leaf = ca.issue_local(&SpiffeId::system(ca.trust_domain(), "gateway").unwrap()).unwrap();
    assert_eq!(leaf.chain().len(), 3);
    let under_root = TrustRoots::from_pem(ca.trust_domain(), [root.pem.as_str()]);
    tls::verify_chain(&under_root, leaf.chain(), SystemTime::now()).unwrap();
    let stored = ca.plugin_files().unwrap();
    assert!(stored.keys().eq([CERTIFICATE, KEY, CHAIN, ROOT]), "replicas of the previous release can read them");
    assert!(ca.signs_with(&PluginCa::load(dir.path(), ca.trust_domain(), SystemTime::now()).unwrap().unwrap()));
}

#[test]
fn an_error_of_a_secret_of_cert_manager_names_its_entries() {
    let root = Authority::root(|_| {});
    let other = Authority::root(|_| {});
    let signer = root.intermediate(|_| {});
    let error_with = |name: &str, text: Option<&str>| {
        refusal(tls_secret(&signer, &[], &root), |files| match text {
            Some(text) => set_file(files, name, text),
            None => drop(files.remove(name)),
        })
    };
    for name in ["tls.crt", "tls.key", "ca.crt"] {
        let remedy = "provide tls.crt, tls.key and ca.crt in PEM, as cert-manager does";
        assert_eq!(error_with(name, None), format!("{LOCATION}, entry {name}: it is missing; {remedy}"));
    }
    assert!(error_with("tls.crt", Some("")).contains("entry tls.crt: it contains no certificate"));
    assert!(error_with("tls.key", Some(&other.key)).contains("entry tls.key: it is not the key of tls.crt; provide"));
    assert!(error_with("ca.crt", Some(&other.pem)).contains("entry tls.crt: it does not lead to ca.crt; tls.crt must"));
}

/// Returns the SEC1 key without the curve parameters that `openssl ecparam -genkey` writes before it.
fn sec1() -> String {
    EC_SEC1.split_once("-----END EC PARAMETERS-----\n").unwrap().1.to_owned()
}

#[test]
fn an_error_names_the_secret_the_file_the_reason_and_the_remedy() {
    let error_with = |name: &str, text: Option<&str>| {
        refusal(istio_files(), |files| match text {
            Some(text) => set_file(files, name, text),
            None => drop(files.remove(name)),
        })
    };
    for name in [CERTIFICATE, KEY, ROOT] {
        let error = error_with(name, None);
        assert_eq!(
            error,
            format!(
                "{LOCATION}, entry {name}: it is missing; provide all four files of Istio's plug-in CA certificates in PEM: \
                 ca-cert.pem, ca-key.pem, root-cert.pem and cert-chain.pem"
            )
        );
    }
    let cut = &ISTIO_FILES[1].1[..900];
    let encrypted = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nMIIB\n-----END ENCRYPTED PRIVATE KEY-----\n";
    let no_key = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
    for broken in ["", "hello", cut, encrypted, no_key, ISTIO_FILES[0].1] {
        let error = error_with(KEY, Some(broken));
        assert!(error.contains("entry ca-key.pem: it contains no private key that can be read"), "{error}");
    }
    for other in [KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem().as_str(), EC_SEC1] {
        let error = error_with(KEY, Some(other));
        assert!(error.contains("entry ca-key.pem: it is not the key of ca-cert.pem; provide the key"), "{error}");
    }
    assert!(error_with(CERTIFICATE, Some("")).contains("entry ca-cert.pem: it contains no certificate"));
    assert!(error_with(ROOT, Some("none")).contains("entry root-cert.pem: it contains no certificate"));
    assert!(error_with(CHAIN, Some(&ISTIO_FILES[3].1[..700])).contains("entry cert-chain.pem: it is not valid PEM"));
    let other = Authority::root(|_| {}).pem;
    let error = error_with(ROOT, Some(&other));
    assert!(error.contains("entry cert-chain.pem: it does not lead to root-cert.pem"), "{error}");
}

#[test]
fn no_error_contains_the_private_key() {
    let error = refusal(istio_files(), |files| set_file(files, CERTIFICATE, Authority::root(|_| {}).pem));
    assert!(error.contains("is not the key") && ISTIO_FILES[1].1.lines().all(|line| !error.contains(line)), "{error}");
}

#[test]
fn certificates_that_may_not_sign_or_are_not_valid_now_are_refused() {
    let root = Authority::root(|_| {});
    let error_with = |change: fn(&mut rcgen::CertificateParams)| {
        let intermediate = root.intermediate(change);
        refusal(intermediate.files(&[], &root), |_| {})
    };
    let error = error_with(|params| params.not_after = OffsetDateTime::now_utc() - HOUR / 4);
    assert!(
        error.contains("ca-cert.pem: CN=Intermediate CA, O=Istio expired at ") && error.contains("; renew it"),
        "{error}"
    );
    let error = error_with(|params| params.not_before = OffsetDateTime::now_utc() + HOUR);
    assert!(error.contains("is not valid before") && error.contains("correct the clock"), "{error}");
    let error = error_with(|params| params.is_ca = IsCa::ExplicitNoCa);
    assert!(error.contains("is not a certificate authority (CA:FALSE)"), "{error}");
    let error = error_with(|params| params.key_usages = vec![KeyUsagePurpose::CrlSign]);
    assert!(error.contains("no keyCertSign"), "{error}");
    // A CA that may sign for other purposes only cannot issue certificates for TLS clients.
    let error = error_with(|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning]);
    assert!(error.contains("Secret isthmus-system/cacerts, entry c"), "{error}");

    let old = Authority::root(|params| params.not_after = OffsetDateTime::now_utc() - HOUR / 4);
    let error = refusal(old.intermediate(|_| {}).files(&[], &old), |_| {});
    assert!(error.contains("root-cert.pem") && error.contains("expired at"), "{error}");
    let middle = root.intermediate(|params| {
        params.distinguished_name.push(rcgen::DnType::CommonName, "Policy CA");
        params.not_after = OffsetDateTime::now_utc() - HOUR / 4;
    });
    let error = refusal(middle.intermediate(|_| {}).files(&[&middle], &root), |_| {});
    assert!(error.contains("cert-chain.pem: one of its certificates expired"), "{error}");
}

#[test]
fn a_uri_constraint_is_named_wherever_it_is_and_a_dns_constraint_works() {
    const DNS: u8 = 0x82;
    const URI: u8 = 0x86;
    // rcgen has no constraints on URIs. This is the DER of one permitted subtree.
    let constrain = |tag: u8| {
        move |params: &mut rcgen::CertificateParams| {
            let content = [&[0x30, 20, 0xa0, 18, 0x30, 16, tag, 14][..], b"east.mesh.test"].concat();
            params.custom_extensions.push(rcgen::CustomExtension::from_oid_content(&[2, 5, 29, 30], content));
        }
    };
    let root = Authority::root(|_| {});
    read_plugin(&root.intermediate(constrain(DNS)).files(&[], &root)).unwrap();
    let middle = root.intermediate(constrain(URI));
    let limited_root = Authority::root(constrain(URI));
    for (entry, files) in [
        (CERTIFICATE, middle.files(&[], &root)),
        (CHAIN, middle.intermediate(|_| {}).files(&[&middle], &root)),
        (ROOT, limited_root.intermediate(|_| {}).files(&[], &limited_root)),
    ] {
        let error = read_plugin(&files).err().unwrap();
        assert!(error.entry == entry && error.reason.ends_with("URI constraints are not supported"), "{error}");
    }
}

#[test]
fn a_chain_of_three_may_name_its_middle_as_the_root_and_expires_with_it() {
    let root = Authority::root(|_| {});
    let end = OffsetDateTime::now_utc() + HOUR;
    let middle = root.intermediate(|params| {
        params.distinguished_name.push(rcgen::DnType::CommonName, "Vault");
        params.not_after = end;
    });
    let signer = middle.intermediate(|_| {});
    read_plugin(&signer.files(&[], &middle)).unwrap();
    read_plugin(&signer.files(&[&middle, &root], &middle)).unwrap();
    let dir = tempfile::tempdir().unwrap();
    assert!(plugin_ca(&dir, "east", &signer.files(&[&middle], &root)).validity().1 <= SystemTime::from(end));
}

#[test]
fn no_leaf_outlives_its_signer() {
    let root = Authority::root(|_| {});
    let end = OffsetDateTime::now_utc() + HOUR;
    let short = root.intermediate(|params| params.not_after = end);
    let dir = tempfile::tempdir().unwrap();
    let ca = plugin_ca(&dir, "east", &short.files(&[], &root));
    let leaf = ca.issue_local(&SpiffeId::system(ca.trust_domain(), "gateway").unwrap()).unwrap();
    assert!(leaf.not_after <= SystemTime::from(end), "although the default is a day");
    let server = ca.server_leaf(&["isthmus-control.isthmus-system.svc"], 24 * HOUR).unwrap();
    assert!(server.not_after <= SystemTime::from(end) && server.chain.len() == 2);
    // A certificate signed for longer with the stolen key would not be accepted after that either.
    let expired = tls::verify_chain(&ca.trust_roots(), leaf.chain(), SystemTime::from(end) + HOUR);
    assert!(expired.unwrap_err().to_string().contains("expired"));
}

#[test]
fn a_plugin_ca_is_read_from_a_directory_and_enrols_processes() {
    let dir = tempfile::tempdir().unwrap();
    let state = tempfile::tempdir().unwrap();
    for (name, text) in ISTIO_FILES {
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    let domain = "east.mesh.test".parse().unwrap();
    let read = || PluginCa::read_dir(dir.path(), &domain, SystemTime::now());
    let request = EnrolmentRequest {
        trust_domain: domain.clone(),
        namespace: "shop",
        service_account: "cart",
        workload: "cart-1",
        ttl: HOUR,
        control: "control:15012",
    };
    let enrolment = mint_with_plugin(state.path(), &read().unwrap(), &request).unwrap();
    let mesh = "mesh.test".parse().unwrap();
    let cluster = "east".parse().unwrap();
    let settings = isthmus_ca::Settings::default();
    let ca = isthmus_ca::Ca::open_with_plugin(state.path(), &mesh, &cluster, read().unwrap(), settings).unwrap();
    let id = ca.verify_enrolment(&enrolment.token, SystemTime::now()).unwrap();
    let leaf = ca.issue_local(&id).unwrap();
    tls::verify_chain(&enrolment.trust_roots(), leaf.chain(), SystemTime::now()).unwrap();
    assert!(!state.path().join("authority.json").exists(), "no self-signed root is created");
    std::fs::remove_file(dir.path().join(KEY)).unwrap();
    let error = read().err().unwrap().to_string();
    assert!(error.contains(&format!("directory {}, entry ca-key.pem: it is missing", dir.path().display())), "{error}");
}

#[test]
fn every_key_algorithm_of_cert_manager_signs() {
    let root = Authority::root(|_| {});
    let curves = [
        &rcgen::PKCS_ECDSA_P256_SHA256,
        &rcgen::PKCS_ECDSA_P384_SHA384,
        &rcgen::PKCS_ECDSA_P521_SHA512,
        &rcgen::PKCS_ED25519,
    ];
    let keys = curves.map(KeyPair::generate_for).into_iter().chain([KeyPair::from_pem(RSA_PKCS8)]);
    for key in keys {
        read_plugin(&tls_secret(&root.intermediate_with_key(key.unwrap(), |_| {}), &[], &root)).unwrap();
    }
}
