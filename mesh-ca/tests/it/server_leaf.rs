//! Server certificates with DNS names, as a client sees them that trusts the root and nothing else.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use isthmus_base::tls;
use isthmus_ca::{Ca, CaError, ServerLeaf, Settings};
use rustls_pki_types::ServerName;
use tokio_rustls::{
    TlsAcceptor, TlsConnector,
    rustls::{ClientConfig, RootCertStore, ServerConfig, crypto::aws_lc_rs},
};

const NAMES: [&str; 2] = ["isthmus-control.isthmus-system.svc", "isthmus-control.isthmus-system.svc.cluster.local"];
const HOUR: Duration = Duration::from_secs(3600);

fn ca(dir: &tempfile::TempDir, leaf_ttl: Duration) -> Ca {
    let settings = Settings { leaf_ttl, ..Settings::default() };
    Ca::open_or_create(dir.path(), &"mesh.local".parse().unwrap(), &"east".parse().unwrap(), settings).unwrap()
}

/// Returns true if a client that trusts the CA's root and expects `name` accepts the server.
async fn accepts_server(ca: &Ca, leaf: ServerLeaf, name: &'static str) -> bool {
    let mut roots = RootCertStore::empty();
    for root in ca.roots() {
        roots.add(root).unwrap();
    }
    let provider = Arc::new(aws_lc_rs::default_provider());
    let client = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions().unwrap();
    let client = client.with_root_certificates(roots).with_no_client_auth();
    let server = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let server = server.with_no_client_auth().with_single_cert(leaf.chain, leaf.key.into()).unwrap();
    let (near, far) = tokio::io::duplex(1 << 16);
    let serving = tokio::spawn(async move { TlsAcceptor::from(Arc::new(server)).accept(far).await.is_ok() });
    let connected = TlsConnector::from(Arc::new(client)).connect(ServerName::try_from(name).unwrap(), near).await;
    // The connection stays open until the server has finished its handshake.
    serving.await.unwrap() && connected.is_ok()
}

#[tokio::test]
async fn clients_with_the_root_accept_the_server_only_under_its_names() {
    let dir = tempfile::tempdir().unwrap();
    let ca = ca(&dir, HOUR);
    for name in NAMES {
        assert!(accepts_server(&ca, ca.server_leaf(&NAMES, HOUR).unwrap(), name).await, "{name}");
    }
    assert!(!accepts_server(&ca, ca.server_leaf(&NAMES, HOUR).unwrap(), "elsewhere.isthmus-system.svc").await);
}

#[test]
fn a_server_certificate_is_no_mesh_identity_and_expires_like_a_leaf() {
    let dir = tempfile::tempdir().unwrap();
    let ca = ca(&dir, HOUR);
    let leaf = ca.server_leaf(&NAMES, Duration::MAX).unwrap();
    assert!(tls::claimed_spiffe_id(&leaf.chain[0]).is_err());
    assert!(tls::verify_chain(&ca.trust_roots(), &leaf.chain, SystemTime::now()).is_err());
    assert!(leaf.not_before <= SystemTime::now() && leaf.not_after <= SystemTime::now() + HOUR);
    assert!(leaf.not_after > SystemTime::now() + HOUR / 2);
    for names in [&[][..], &["ünïcode"], &["not a name"]] {
        let refused = ca.server_leaf(names, HOUR);
        assert!(matches!(refused, Err(CaError::InvalidRequest(_))), "{names:?}: {refused:?}");
    }
}
