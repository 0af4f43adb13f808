//! Control with a plugin CA in a directory, as in a cluster of hosts.

use crate::crl;
use crate::support;

use std::{
    net::SocketAddr,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use crate::support::{Client, TestCluster, east, mesh, until, within};
use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_ca::{
    PluginCa,
    enrol::{EnrolmentRequest, mint_with_plugin},
    plugin::{CERTIFICATE, CHAIN, KEY, ROOT},
};
use isthmus_control::Config;
use isthmus_mesh::model::Resource;
use isthmus_runtime::{drain::Drain, enrolment, feed::Role, identity::Identity};
use rcgen::{BasicConstraints, Certificate, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::Value;

struct CaDirectory {
    cluster: TestCluster,
    dir: PathBuf,
    root: (String, Issuer<'static, KeyPair>),
}

fn ca_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

impl CaDirectory {
    fn new(number: u8) -> Self {
        let params = ca_params("Root CA");
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        let cluster = TestCluster::new(number);
        let dir = cluster.path("cacerts");
        std::fs::create_dir_all(&dir).unwrap();
        Self { cluster, dir, root: (pem, Issuer::new(params, key)) }
    }

    fn config(&self) -> Config {
        let mut config = self.cluster.config();
        config.ca.cacerts = Some(self.dir.clone());
        config
    }

    /// Replaces the files with a new intermediate CA of the same root.
    fn install_intermediate(&self) -> Certificate {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = ca_params("Intermediate CA").signed_by(&key, &self.root.1).unwrap();
        let (pem, root) = (certificate.pem(), self.root.0.clone());
        let chain = pem.clone() + &root;
        for (name, text) in [(CERTIFICATE, pem), (KEY, key.serialize_pem()), (ROOT, root), (CHAIN, chain)] {
            self.write(name, &text);
        }
        certificate
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.join(".new"), text).unwrap();
        std::fs::rename(self.dir.join(".new"), self.dir.join(name)).unwrap();
    }

    async fn ca_status(&self, key: &str) -> Value {
        let admin = SocketAddr::new(self.cluster.at(1), 15000);
        let text = support::get(admin, "/api/authority").await.unwrap_or_default();
        serde_json::from_str::<Value>(&text).unwrap_or_default()[key].clone()
    }

    async fn enrol(&self, name: &str) -> Identity {
        let domain = east().trust_domain(&mesh());
        let plugin_ca = PluginCa::read_dir(&self.dir, &domain, SystemTime::now()).unwrap();
        let request = EnrolmentRequest {
            trust_domain: domain,
            namespace: "bookinfo",
            service_account: name,
            workload: name,
            ttl: Duration::from_secs(600),
            control: &self.cluster.control().to_string(),
        };
        let enrolment = mint_with_plugin(&self.cluster.config().ca_dir(), &plugin_ca, &request).unwrap();
        enrolment.write(&self.cluster.path(&format!("enrolment-{name}.json"))).unwrap();
        within(enrolment::enrol(&self.cluster.common(name, 250), &Drain::new())).await.unwrap()
    }
}

/// Returns true if exactly these certificates are trusted for the local trust domain, the first one as the signer.
fn trusts(client: &Client, certificates: &[&Certificate]) -> bool {
    let wanted: Vec<_> = certificates.iter().map(|certificate| STANDARD.encode(certificate.der())).collect();
    let Some(Resource::TrustBundles(trust)) = client.resources.get("trust") else { return false };
    let trusted = &trust.roots[&east().trust_domain(&mesh())];
    trusted.first() == wanted.first()
        && trusted.len() == wanted.len()
        && wanted.iter().all(|certificate| trusted.contains(certificate))
}

#[tokio::test]
async fn a_plugin_ca_signs_an_invalid_one_is_reported_and_a_new_one_is_announced() {
    let fixture = CaDirectory::new(41);
    let first = fixture.install_intermediate();
    let control = fixture.cluster.start_with(fixture.config());
    until("the plugin CA signs", || async { fixture.ca_status("signs").await == true }).await;
    let identity = fixture.enrol("reviews").await;
    assert_eq!(identity.leaf().chain().len(), 2);
    let mut client = fixture.cluster.subscribe(&identity, Role::Proxy, "reviews");
    // Only the intermediate is trusted. The root may also sign the CAs of other clusters.
    client.until("the intermediate alone", |client| trusts(client, &[&first])).await;
    let metrics = fixture.cluster.metrics().await;
    for name in ["leaf", "authority"] {
        let metric = format!("isthmus_certificate_expiry_timestamp_seconds{{certificate=\"{name}\"}} ");
        assert!(metrics.contains(&metric), "{metrics}");
    }
    fixture.write(KEY, "cut");
    until("the invalid CA is reported", || async { fixture.ca_status("refused").await.is_string() }).await;
    let reason = fixture.ca_status("refused").await.to_string();
    assert!(reason.contains("entry ca-key.pem: it contains no private key"), "{reason}");
    let second = fixture.install_intermediate();
    client.until("both intermediates", |client| trusts(client, &[&first, &second])).await;
    assert_eq!((fixture.ca_status("announced").await, fixture.ca_status("refused").await), (true.into(), Value::Null));
    client.disconnect();
    control.stop().await;

    // The previous signer is kept over a restart, although its successor was replaced by an invalid CA, and that one by
    // a third. Each successor is announced first.
    fixture.write(KEY, "cut");
    let control = fixture.cluster.start_with(fixture.config());
    until("the invalid CA is reported again", || async { fixture.ca_status("refused").await.is_string() }).await;
    let third = fixture.install_intermediate();
    until("the third is announced", || async { fixture.ca_status("announced").await == true }).await;
    let identity = fixture.enrol("ratings").await;
    let mut client = fixture.cluster.subscribe(&identity, Role::Proxy, "ratings");
    client
        .until("the first signs, and all three are trusted", |client| trusts(client, &[&first, &second, &third]))
        .await;
    client.disconnect();
    control.stop().await;

    // Without an earlier signer, control does not start with an invalid CA.
    fixture.write(KEY, "cut");
    let mut config = fixture.config();
    config.common.state_dir = fixture.cluster.path("state-of-another");
    let error = within(isthmus_control::start(config, Default::default(), Drain::new())).await.unwrap_err().to_string();
    assert!(error.starts_with("directory ") && error.contains("entry ca-key.pem"), "{error}");
}

#[tokio::test]
async fn a_revoked_workload_is_renewed_and_the_list_outlasts_a_broken_file_and_a_restart() {
    let fixture = CaDirectory::new(43);
    let signer = fixture.install_intermediate();
    let control = fixture.cluster.start_with(fixture.config());
    until("the plugin CA signs", || async { fixture.ca_status("signs").await == true }).await;
    let identity = fixture.enrol("reviews").await;
    let (stolen, mut client) = (identity.leaf(), fixture.cluster.subscribe(&identity, Role::Proxy, "reviews"));
    client.until("the roots", |client| trusts(client, &[&signer])).await;
    let key = KeyPair::from_pem(&std::fs::read_to_string(fixture.dir.join(KEY)).unwrap()).unwrap();
    fixture.write("ca-crl.pem", &crl::revoke(signer.der(), &key, 2020, &[&stolen.chain()[0]]).pem().unwrap());
    client.until("the list", |_| identity.trust().check_open(stolen.chain()).is_err()).await;
    until("a new certificate", || async { identity.leaf().chain() != stolen.chain() }).await;
    let admin = SocketAddr::new(fixture.cluster.at(1), 15000);
    let reports = |text: &'static str| async move {
        support::get(admin, "/api/revocations").await.unwrap_or_default().contains(text)
    };
    until("the expiry is reported", || reports("has expired and stays in force")).await;
    client.disconnect();
    control.stop().await;

    fixture.write("ca-crl.pem", "cut");
    let control = fixture.cluster.start_with(fixture.config());
    until("the file is reported", || reports("entry ca-crl.pem: it is not a sequence")).await;
    let is_problem =
        || async { support::get(admin, "/api/v1/mesh").await.unwrap_or_default().contains("authorityRefused") };
    until("the status names it", is_problem).await;
    let identity = fixture.enrol("ratings").await;
    let mut client = fixture.cluster.subscribe(&identity, Role::Proxy, "ratings");
    client.until("the roots", |client| client.resources.contains_key("trust")).await;
    assert!(identity.trust().check_open(stolen.chain()).is_err());
    client.disconnect();
    control.stop().await;
}
