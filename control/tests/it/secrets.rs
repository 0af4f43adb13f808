//! Key material in Secrets: control creates it if there is none, and reports Secrets with invalid content.
//! `scenarios/kubernetes` runs the same against real API servers.

use std::time::{Duration, SystemTime};

use crate::support::{
    TestCluster, east, mesh,
    secrets::{Secrets, self_signed_ca},
    within,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_ca::{
    Ca, PluginCa, Settings,
    plugin::{CERTIFICATE, KEY},
    shared,
};
use isthmus_control::{Config, kubernetes::Kubernetes};
use isthmus_runtime::drain::Drain;
use rcgen::KeyPair;
use rustls_pki_types::{CertificateDer, pem::PemObject};
use serde_json::Value;

/// A fake API server with Secrets, and the configuration and disk of a control that uses it.
struct ControlWithSecrets {
    _cluster: TestCluster,
    config: Config,
    secrets: Secrets,
}

impl ControlWithSecrets {
    async fn new() -> Self {
        let cluster = TestCluster::new(41);
        let (secrets, api_server) = Secrets::serve(&cluster.path("kubeconfig")).await;
        let config =
            Config { config_dir: None, kubernetes: Some(api_server), federation_key: None, ..cluster.config() };
        Self { _cluster: cluster, config, secrets }
    }

    async fn open(&self) -> Result<Kubernetes, String> {
        let api_server = self.config.kubernetes.as_ref().unwrap();
        within(Kubernetes::open(api_server, &self.config, &Drain::new())).await.map_err(|error| error.to_string())
    }
}

#[tokio::test]
async fn an_invalid_secret_entry_is_one_named_error_and_nothing_is_overwritten() {
    let fixture = ControlWithSecrets::new().await;
    fixture.open().await.unwrap();
    assert_eq!(fixture.secrets.names(), ["isthmus-ca", "isthmus-federation-key"], "control creates both");
    let valid = (fixture.secrets.entries("isthmus-ca"), fixture.secrets.entries("isthmus-federation-key"));

    for (secret, entry, content, reason) in [
        ("isthmus-ca", "authority.json", "cut", "authority.json"),
        ("isthmus-ca", "pass-roots.json", "{", "pass-roots.json"),
        ("isthmus-federation-key", "key.der", "no key", "key.der holds no Ed25519 key in PKCS#8"),
    ] {
        fixture.secrets.set_entry(secret, (entry, Some(content.as_bytes())));
        let before = fixture.secrets.entries(secret);
        let error = fixture.open().await.err().unwrap();
        let expected_start = format!("Secret isthmus-system/{secret} is invalid: ");
        assert!(error.starts_with(&expected_start) && error.contains(reason) && error.contains("; re"), "{error}");
        assert_eq!(fixture.secrets.entries(secret), before, "the Secret is not replaced");
        fixture.secrets.set_entry(secret, (entry, None));
        let error = fixture.open().await.err().unwrap();
        assert_eq!(
            error,
            format!(
                "Secret isthmus-system/{secret} has no entry {entry}; restore it from a backup, or delete it to create a new one"
            )
        );
        let complete = if secret == "isthmus-ca" { &valid.0 } else { &valid.1 };
        fixture.secrets.set_entry(secret, (entry, Some(&complete[entry])));
        fixture.open().await.unwrap();
    }
}

#[tokio::test]
async fn control_starts_without_an_api_server_only_if_it_has_the_secrets_on_disk() {
    let fixture = ControlWithSecrets::new().await;
    let (drain, api_server) = (Drain::new(), fixture.config.kubernetes.clone().unwrap());
    drain.trigger().drain("the test ends");
    fixture.secrets.set_unavailable(true);
    let error = within(Kubernetes::open(&api_server, &fixture.config, &drain)).await.err().unwrap().to_string();
    assert!(error.contains("stopped before the API server responded"), "{error}");
    fixture.secrets.set_unavailable(false);
    fixture.open().await.unwrap();
    let created = (fixture.secrets.entries("isthmus-ca"), fixture.secrets.entries("isthmus-federation-key"));
    fixture.secrets.set_unavailable(true);
    fixture.open().await.unwrap();
    fixture.secrets.set_unavailable(false);
    fixture.open().await.unwrap();
    assert_eq!((fixture.secrets.entries("isthmus-ca"), fixture.secrets.entries("isthmus-federation-key")), created);
}

#[tokio::test]
async fn a_mismatched_ca_key_is_an_error_and_a_deleted_secret_is_recreated() {
    let fixture = ControlWithSecrets::new().await;
    fixture.open().await.unwrap();
    let authority = |fixture: &ControlWithSecrets| -> Value {
        serde_json::from_slice(&fixture.secrets.entries("isthmus-ca")["authority.json"]).unwrap()
    };
    let mut changed = authority(&fixture);
    let first = changed["body"]["root"].clone();
    // As in the Secret of an earlier release, which only the keys themselves can show to be wrong.
    changed.as_object_mut().unwrap().remove("checksum");
    changed["body"]["key"] =
        STANDARD.encode(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_der()).into();
    fixture.secrets.set_entry("isthmus-ca", ("authority.json", Some(changed.to_string().as_bytes())));
    let error = fixture.open().await.err().unwrap();
    assert!(
        error.contains("Secret isthmus-system/isthmus-ca") && error.contains("does not belong to the root certificate"),
        "{error}"
    );
    fixture.secrets.delete("isthmus-ca");
    fixture.open().await.unwrap();
    assert_ne!(authority(&fixture)["body"]["root"], first);
}

#[tokio::test]
async fn with_cacerts_no_self_signed_ca_is_created_and_an_invalid_one_is_rejected_before_any_write() {
    let fixture = ControlWithSecrets::new().await;
    fixture.secrets.put_new_plugin_ca();
    fixture
        .secrets
        .set_entry("cacerts", (KEY, Some(b"-----BEGIN RSA PRIVATE KEY-----\nAAAA\n-----END RSA PRIVATE KEY-----\n")));
    let error = fixture.open().await.err().unwrap();
    assert!(
        error.starts_with(
            "Secret isthmus-system/cacerts, entry ca-key.pem: it contains no private key that can be read"
        ),
        "{error}"
    );
    assert_eq!(fixture.secrets.names(), ["cacerts"]);
    fixture.secrets.put_new_plugin_ca();
    let cluster = fixture.open().await.unwrap();
    let created: Vec<_> = fixture.secrets.entries("isthmus-ca").into_keys().collect();
    assert_eq!(created, ["anchors.json", "pass-roots.json", "signing.json"]);
    // Whether `cacerts` is replaced while no control runs, becomes invalid or is deleted: the previous signer keeps
    // signing.
    let saved = fixture.secrets.entries("isthmus-ca");
    let first = cluster.plugin_ca(&fixture.config).unwrap().unwrap().certificate().clone();
    fixture.secrets.put_new_plugin_ca();
    assert_ne!(*fixture.open().await.unwrap().plugin_ca(&fixture.config).unwrap().unwrap().certificate(), first);
    fixture.secrets.set_entry("cacerts", (KEY, Some(b"cut")));
    fixture.open().await.unwrap();
    fixture.secrets.delete("cacerts");
    fixture.open().await.unwrap();
    assert_eq!(fixture.secrets.entries("isthmus-ca"), saved);
    let (dir, domain) = (fixture.config.ca_dir(), east().trust_domain(&mesh()));
    let signer = PluginCa::load(&dir, &domain, SystemTime::now()).unwrap().unwrap();
    assert_eq!(*signer.certificate(), first);
    assert!(!dir.join("authority.json").exists());
}

#[tokio::test]
async fn a_cacerts_secret_of_cert_manager_is_used_from_the_start() {
    let (fixture, files) = (ControlWithSecrets::new().await, self_signed_ca());
    let certificate = files[CERTIFICATE].as_slice();
    fixture.secrets.put("cacerts", &[("tls.crt", certificate), ("tls.key", b"cut"), ("ca.crt", certificate)]);
    let error = fixture.open().await.err().unwrap();
    assert!(error.starts_with("Secret isthmus-system/cacerts, entry tls.key: it contains no private key"), "{error}");
    fixture.secrets.set_entry("cacerts", ("tls.key", Some(&files[KEY])));
    let plugin_ca = fixture.open().await.unwrap().plugin_ca(&fixture.config).unwrap().unwrap();
    assert_eq!(*plugin_ca.certificate(), CertificateDer::from_pem_slice(certificate).unwrap());
    let created: Vec<_> = fixture.secrets.entries("isthmus-ca").into_keys().collect();
    assert_eq!(created, ["anchors.json", "pass-roots.json", "signing.json"]);
}

#[tokio::test]
async fn two_replicas_starting_at_once_end_with_the_same_secrets() {
    let (fixture, faster) = (ControlWithSecrets::new().await, ControlWithSecrets::new().await);
    faster.open().await.unwrap();
    let created = faster.secrets.entries("isthmus-ca");
    fixture.secrets.replace_before_next_write("isthmus-ca", created.clone());
    fixture.open().await.unwrap();
    assert_eq!(fixture.secrets.entries("isthmus-ca"), created, "the faster replica's Secret is not overwritten");
    for (file, bytes) in &created {
        let on_disk = std::fs::read(fixture.config.ca_dir().join(file)).unwrap();
        assert!(on_disk == *bytes, "{file}: the slower replica's file is replaced");
    }
    let key = |fixture: &ControlWithSecrets| fixture.secrets.entries("isthmus-federation-key");
    assert_ne!(key(&fixture), key(&faster));
    let other = key(&faster);
    fixture.secrets.delete("isthmus-federation-key");
    std::fs::remove_file(fixture.config.federation_key()).unwrap();
    fixture.secrets.replace_before_next_write("isthmus-federation-key", other.clone());
    fixture.open().await.unwrap();
    assert_eq!(std::fs::read(fixture.config.federation_key()).unwrap(), other["key.der"]);
}

#[tokio::test]
async fn the_newer_of_disk_and_secret_wins() {
    let fixture = ControlWithSecrets::new().await;
    fixture.open().await.unwrap();
    let older = fixture.secrets.entries("isthmus-ca");
    let dir = fixture.config.ca_dir();
    let settings = Settings { leaf_ttl: Duration::from_secs(600), ..Settings::default() };
    // Later there are new keys for gateway credentials.
    let ca = Ca::open_or_create(&dir, &mesh(), &east(), settings).unwrap();
    let mut newer = ca.to_shared(SystemTime::now() + Duration::from_secs(30 * 24 * 3600)).unwrap();
    assert_ne!(newer[shared::CREDENTIAL_KEYS], older[shared::CREDENTIAL_KEYS]);
    fixture.secrets.put_all("isthmus-ca", &newer);
    fixture.open().await.unwrap();
    assert_eq!(std::fs::read(dir.join(shared::CREDENTIAL_KEYS)).unwrap(), newer[shared::CREDENTIAL_KEYS]);
    newer = fixture.secrets.entries("isthmus-ca");
    // An operator restores an old backup of the Secret.
    fixture.secrets.put_all("isthmus-ca", &older);
    fixture.open().await.unwrap();
    assert_eq!(fixture.secrets.entries("isthmus-ca"), newer);
}
