//! Processes enrol at a CA on loopback and renew their certificates.

mod stolen;

use std::{
    net::SocketAddr,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use isthmus_base::{
    config::Common,
    drain::Drain,
    enrolment::{EnrolError, enrol},
    gateway_credential, grpc,
    identity::Identity,
    listen,
    tls::{self, AllowedPeers, ClientAuth},
};
use isthmus_ca::{
    Ca, Settings,
    enrol::{EnrolmentRequest, mint},
};
use isthmus_types::name::{ClusterName, Locality, MeshDomain, SpiffeId};
use isthmus_wire::identity::{IssueRequest, certificate_authority_client::CertificateAuthorityClient};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, SanType};
use rustls_pki_types::{CertificateDer, ServerName};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::service::Routes;
use x509_parser::prelude::{FromDer, X509Certificate};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// A cluster's CA, served as control does it.
struct Cluster {
    dir: TempDir,
    name: ClusterName,
    mesh: MeshDomain,
    ca: Ca,
    control: Identity,
    address: SocketAddr,
    drain: Drain,
}

impl Cluster {
    fn new(leaf_ttl: Duration) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let name: ClusterName = "east".parse().unwrap();
        let mesh: MeshDomain = "mesh.local".parse().unwrap();
        let settings = Settings { leaf_ttl, ..Settings::default() };
        let ca = Ca::open_or_create(&dir.path().join("ca"), &mesh, &name, settings).unwrap();
        let drain = Drain::new();
        let id = SpiffeId::system(ca.trust_domain(), "control").unwrap();
        let control = ca.local_identity(&id, drain.clone()).unwrap();
        let listener = listen::tcp("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        let cluster = Self { dir, name, mesh, ca, control, address, drain };
        cluster.serve(listener);
        cluster
    }

    fn serve(&self, listener: tokio::net::TcpListener) {
        let tls = tls::server_config(&self.control, AllowedPeers::Any, &[grpc::ALPN], ClientAuth::Optional);
        let routes = Routes::new(isthmus_ca::service(self.ca.clone(), None));
        tokio::spawn(grpc::serve(listener, tls, routes, self.drain.clone()));
    }

    fn id(&self, namespace: &str, account: &str) -> SpiffeId {
        SpiffeId::new(self.ca.trust_domain().clone(), namespace, account).unwrap()
    }

    /// Returns the configuration of a process that may enrol as `namespace/account`.
    fn common(&self, namespace: &str, account: &str, ttl: Duration) -> Common {
        let control = self.address.to_string();
        let asked = EnrolmentRequest {
            trust_domain: self.ca.trust_domain().clone(),
            namespace,
            service_account: account,
            workload: account,
            ttl,
            control: &control,
        };
        let enrolment: PathBuf = self.dir.path().join(format!("{account}.json"));
        mint(&self.dir.path().join("ca"), &asked).unwrap().write(&enrolment).unwrap();
        Common {
            mesh: self.mesh.clone(),
            cluster: self.name.clone(),
            locality: Locality::default(),
            name: account.to_owned(),
            address: self.address.ip(),
            state_dir: self.dir.path().join(format!("{account}.state")),
            enrolment: Some(enrolment.into()),
            admin: None,
            log: None,
        }
    }
}

async fn within_a_minute<T>(what: &str, future: impl Future<Output = T>) -> T {
    let ended = tokio::time::timeout(Duration::from_secs(60), future).await;
    ended.unwrap_or_else(|_| panic!("{what} did not happen within 60 s"))
}

/// A certificate request that claims every permission.
fn greedy_csr() -> Vec<u8> {
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![
        SanType::URI("spiffe://east.mesh.local/ns/isthmus-system/sa/control".try_into().unwrap()),
        SanType::DnsName("bank.example".try_into().unwrap()),
    ];
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning];
    params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().der().to_vec()
}

#[tokio::test]
async fn the_claims_in_a_csr_are_ignored() {
    let cluster = Cluster::new(DAY);
    let id = cluster.id("shop", "cart");
    let response = cluster.ca.sign_request(&id, &greedy_csr(), None, Some(10 * DAY)).unwrap();
    let der = CertificateDer::from(response.chain[0].clone());
    assert_eq!(
        tls::verify_chain(&cluster.ca.trust_roots(), std::slice::from_ref(&der), SystemTime::now()).unwrap(),
        id
    );
    let (_, leaf) = X509Certificate::from_der(&der).unwrap();
    assert!(!leaf.is_ca());
    assert_eq!(leaf.subject_alternative_name().unwrap().unwrap().value.general_names.len(), 1);
    let usage = leaf.key_usage().unwrap().unwrap().value;
    assert!(usage.digital_signature() && usage.flags.count_ones() == 1);
    let extended = leaf.extended_key_usage().unwrap().unwrap().value;
    assert!(extended.client_auth && extended.server_auth && !extended.code_signing && !extended.any);
    let life = leaf.validity().not_after.timestamp() - leaf.validity().not_before.timestamp();
    assert!(life <= 24 * 3600 + 62, "a longer wish is cut: {life} s");
}

#[tokio::test]
async fn a_malformed_or_wrongly_signed_csr_is_refused() {
    let cluster = Cluster::new(DAY);
    let id = cluster.id("shop", "cart");
    let good = greedy_csr();
    for at in [good.len() - 1, good.len() / 2] {
        let mut changed = good.clone();
        changed[at] ^= 1;
        assert!(cluster.ca.sign_request(&id, &changed, None, None).is_err());
    }
    for cut in [&good[..good.len() - 1], &[], &[0x30; 100_000]] {
        assert!(cluster.ca.sign_request(&id, cut, None, None).is_err());
    }
    let other: SpiffeId = "spiffe://west.mesh.local/ns/shop/sa/cart".parse().unwrap();
    assert!(cluster.ca.sign_request(&other, &good, None, None).unwrap_err().to_string().contains("only trust domain"));
}

#[tokio::test]
async fn a_process_enrols_by_token_and_restarts_from_disk_without_the_ca() {
    let cluster = Cluster::new(DAY);
    let common = cluster.common("shop", "cart", DAY);
    let identity = within_a_minute("the enrolment", enrol(&common, &cluster.drain)).await.unwrap();
    assert_eq!(identity.spiffe(), cluster.id("shop", "cart"));
    assert!(identity.leaf().credential_keys.is_empty(), "pass roots are for gateways");

    cluster.drain.trigger().close("test");
    let again = within_a_minute("the start from disk", enrol(&common, &Drain::new())).await.unwrap();
    assert_eq!(again.leaf().chain(), identity.leaf().chain());

    // A truncated identity file is ignored. The process asks the CA instead, and stops waiting when it drains.
    let file = common.state_dir.join("identity.json");
    let whole = std::fs::read(&file).unwrap();
    std::fs::write(&file, &whole[..whole.len() / 2]).unwrap();
    let drained = Drain::new();
    drained.trigger().drain("test");
    assert!(matches!(within_a_minute("the end", enrol(&common, &drained)).await, Err(EnrolError::Drained)));
}

#[tokio::test]
async fn a_gateway_credential_authenticates_its_workload_at_the_gateway() {
    let cluster = Cluster::new(DAY);
    let gateway = cluster.common("isthmus-system", "gateway", DAY);
    let gateway = within_a_minute("the gateway", enrol(&gateway, &cluster.drain)).await.unwrap();
    let sidecar =
        within_a_minute("the sidecar", enrol(&cluster.common("shop", "cart", DAY), &cluster.drain)).await.unwrap();
    let signed = gateway_credential::sign_header(sidecar.leaf().credential.as_ref().unwrap(), b"header".to_vec());
    let (caller, _) =
        gateway_credential::verify_signed_header(&gateway.leaf().credential_keys, &signed, SystemTime::now()).unwrap();
    assert_eq!(caller, cluster.id("shop", "cart"));
    // A service account named `gateway` in another namespace gets no keys.
    let other = within_a_minute("another gateway", enrol(&cluster.common("shop", "gateway", DAY), &cluster.drain))
        .await
        .unwrap();
    assert!(other.leaf().credential_keys.is_empty());
}

#[tokio::test]
async fn an_expired_or_foreign_token_is_refused_with_its_reason() {
    let cluster = Cluster::new(DAY);
    let other = Cluster::new(DAY);
    let late = cluster.common("shop", "cart", Duration::ZERO);
    let error = within_a_minute("the refusal", enrol(&late, &cluster.drain)).await.unwrap_err().to_string();
    assert!(error.contains("expired") && error.contains("create a new one"), "{error}");

    let given = |cluster: &Cluster| cluster.common("shop", "cart", DAY).enrolment.unwrap().read().unwrap();
    let mut foreign = given(&cluster);
    foreign.token = given(&other).token;
    let common = cluster.common("shop", "cart", DAY);
    foreign.write(&cluster.dir.path().join("cart.json")).unwrap();
    let error = within_a_minute("the refusal", enrol(&common, &cluster.drain)).await.unwrap_err().to_string();
    assert!(error.contains("not minted by this cluster's CA"), "{error}");
}

#[tokio::test]
async fn a_caller_without_token_or_certificate_gets_no_leaf() {
    let cluster = Cluster::new(DAY);
    let accept = AllowedPeers::only(cluster.control.spiffe());
    let config = tls::anonymous_client_config(cluster.ca.trust_roots(), accept, &[grpc::ALPN]);
    let mut client = CertificateAuthorityClient::new(grpc::channel_with(config, cluster.address));
    let request = IssueRequest { csr: greedy_csr(), ..Default::default() };
    let status = within_a_minute("the refusal", client.issue(request)).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::PermissionDenied);
}

#[tokio::test]
async fn leaves_of_two_seconds_are_renewed_and_an_open_connection_stays() {
    let cluster = Cluster::new(Duration::from_secs(2));
    let server = within_a_minute("server", enrol(&cluster.common("shop", "web", DAY), &cluster.drain)).await.unwrap();
    let client = within_a_minute("client", enrol(&cluster.common("shop", "cart", DAY), &cluster.drain)).await.unwrap();
    let listener = listen::tcp("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.local_addr().unwrap();
    let config = tls::server_config(&server, AllowedPeers::Any, &[], ClientAuth::Required);
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let acceptor = tokio_rustls::TlsAcceptor::from(config.clone());
            tokio::spawn(async move {
                let Ok(mut stream) = acceptor.accept(stream).await else { return };
                while let Ok(byte) = stream.read_u8().await {
                    stream.write_u8(byte).await.unwrap();
                }
            });
        }
    });
    let connector = tokio_rustls::TlsConnector::from(tls::client_config(&client, AllowedPeers::Any, &[]));
    // If this machine stalls for as long as a certificate lives, both expire, and are renewed afterwards.
    let dial = async || {
        let dialled = async {
            loop {
                let stream = tokio::net::TcpStream::connect(address).await.unwrap();
                let connected = connector.connect(ServerName::try_from("x").unwrap(), stream).await;
                // The client learns only from the first answer that the server accepted its certificate.
                if let Ok(mut stream) = connected
                    && stream.write_u8(6).await.is_ok()
                    && stream.read_u8().await.is_ok()
                {
                    return stream;
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        within_a_minute("a connection", dialled).await
    };
    let mut old = dial().await;
    let mut renewals = client.leaf_changes();
    let first = client.leaf();
    // The certificate with which the connection was opened expires before this loop ends.
    while client.leaf().not_before <= first.not_after - Duration::from_secs(60) {
        within_a_minute("a renewal", renewals.changed()).await.unwrap();
        old.write_u8(7).await.unwrap();
        assert_eq!(within_a_minute("an answer", old.read_u8()).await.unwrap(), 7);
        let mut new = dial().await;
        new.write_u8(8).await.unwrap();
        assert_eq!(within_a_minute("an answer", new.read_u8()).await.unwrap(), 8);
    }
}

#[test]
fn a_directory_of_another_cluster_is_not_opened() {
    let dir = tempfile::tempdir().unwrap();
    let mesh: MeshDomain = "mesh.local".parse().unwrap();
    let open = |name: &str| Ca::open_or_create(dir.path(), &mesh, &name.parse().unwrap(), Settings::default());
    let first = open("east").unwrap().roots();
    assert_eq!(open("east").unwrap().roots(), first);
    let error = open("west").err().unwrap().to_string();
    assert!(error.contains("east.mesh.local") && error.contains("west.mesh.local"), "{error}");
    std::fs::write(dir.path().join("authority.json"), "{").unwrap();
    let Err(error) = open("east") else { panic!("a damaged root is replaced by a new one") };
    assert!(error.to_string().contains("restore it from a backup; without a backup, the cluster needs a new root"));
}

#[tokio::test]
async fn a_process_follows_a_rotation_at_once_and_restarts_without_the_retired_root() {
    let cluster = Cluster::new(DAY);
    let common = cluster.common("shop", "cart", DAY);
    let identity = within_a_minute("the enrolment", enrol(&common, &cluster.drain)).await.unwrap();
    let mut renewals = identity.leaf_changes();
    cluster.ca.switch_signer(cluster.ca.generate_root().unwrap()).unwrap();
    // The feed is ahead of the CA's answer and of the enrolment file, which both have the old root.
    let new = cluster.ca.roots()[..1].to_vec();
    identity.set_local_roots(new.clone());
    within_a_minute("the early renewal", renewals.changed()).await.unwrap();
    assert_eq!(identity.local_roots(), new);
    tls::verify_chain(&identity.trust(), identity.leaf().chain(), SystemTime::now()).unwrap();
    within_a_minute("storing the roots", async {
        while !common.state_dir.join("roots.json").exists() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    let restarted = within_a_minute("the restart", enrol(&common, &cluster.drain)).await.unwrap();
    assert_eq!(restarted.local_roots(), new);
    assert_eq!(restarted.leaf().chain(), identity.leaf().chain());
    let newcomer = cluster.common("shop", "till", DAY);
    within_a_minute("a new enrolment", enrol(&newcomer, &cluster.drain)).await.unwrap();
}
