//! The Workload API as the `spiffe` crate sees it, and what a revocation does to a running sidecar.

use crate::crl;

use std::time::SystemTime;

use base64::{Engine, engine::general_purpose::STANDARD};
use futures_util::StreamExt;
use isthmus_mesh::model::Resource;
use isthmus_runtime::{identity::Leaf, tls};
use isthmus_wire::workload::{X509BundlesRequest, spiffe_workload_api_client::SpiffeWorkloadApiClient};
use spiffe::{WorkloadApiClient, X509Svid};
use tokio::{io::AsyncReadExt, time::timeout};

use crate::support::{
    Sidecar, TIMEOUT, eventually,
    ways::Way,
    yaml::{TCP_PORT, YamlMesh},
};

fn socket(sidecar: &Sidecar) -> String {
    format!("unix://{}/workload.sock", sidecar.config.common.state_dir.display())
}

/// Fails unless the key belongs to the certificate.
fn leaf(svid: &X509Svid) -> Leaf {
    let chain = svid.cert_chain().iter().map(|certificate| certificate.as_bytes().to_vec().into());
    Leaf::new(chain.collect(), svid.private_key().as_bytes()).unwrap()
}

/// Returns the trust bundles with a list of the leaf's cluster. Only control verifies its signature.
fn revoking(mesh: &YamlMesh, leaf: &Leaf) -> Resource {
    let domain = leaf.spiffe.trust_domain();
    let ca = if domain == mesh.east.ca.trust_domain() { &mesh.east.ca } else { &mesh.west.ca };
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let list = crl::revoke(&ca.roots()[0], &key, 2020, &[&leaf.chain()[0]]);
    let Resource::TrustBundles(mut trust) = Resource::clone(&mesh.compiled[0].resources["trust"]) else { panic!() };
    trust.roots.get_mut(domain).unwrap().push(format!("crl:{}", STANDARD.encode(list.der())));
    Resource::TrustBundles(trust)
}

/// Returns a connection from `west` to `ratings` in `east`, after the server's greeting.
async fn greeted(mesh: &YamlMesh) -> tokio::net::TcpStream {
    eventually("the server greets", || async {
        let mut stream = mesh.connect(Way::OtherCluster, "bookinfo/ratings", TCP_PORT).await;
        stream.read_exact(&mut [0; "ratings-v1\n".len()]).await.map(|_| stream).map_err(|error| error.to_string())
    })
    .await
}

#[tokio::test]
async fn an_application_gets_its_identity_all_bundles_and_the_successor_of_a_revoked_certificate() {
    let mesh = YamlMesh::start("").await;
    let client = WorkloadApiClient::connect_to(socket(&mesh.servers[2])).await.unwrap();
    assert_eq!(client.fetch_x509_context().await.unwrap().bundle_set().len(), 2);
    let west = client.fetch_x509_bundles().await.unwrap().get(&"west.mesh.test".parse().unwrap()).unwrap();
    assert_eq!(west.authorities()[0].as_bytes(), &*mesh.west.ca.roots()[0]);
    let mut svids = Box::pin(client.stream_x509_svids().await.unwrap());
    let first = leaf(&svids.next().await.unwrap().unwrap());
    let id = tls::verify_chain(&mesh.east.ca.trust_roots(), first.chain(), SystemTime::now()).unwrap();
    assert_eq!(id.to_string(), "spiffe://east.mesh.test/ns/bookinfo/sa/ratings");

    mesh.east.fake_control.apply(&[&revoking(&mesh, &first)], vec![]).await;
    while leaf(&timeout(TIMEOUT, svids.next()).await.unwrap().unwrap().unwrap()).chain() == first.chain() {}

    let mut plain = SpiffeWorkloadApiClient::connect(socket(&mesh.servers[2])).await.unwrap();
    let refusal = plain.fetch_x509_bundles(X509BundlesRequest {}).await.unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::InvalidArgument);
    let mut request = tonic::Request::new(X509BundlesRequest {});
    request.metadata_mut().insert("workload.spiffe.io", "true".parse().unwrap());
    let mut bundles = plain.fetch_x509_bundles(request).await.unwrap().into_inner();
    assert_eq!(bundles.message().await.unwrap().unwrap().crl.len(), 1);
}

#[tokio::test]
async fn a_caller_in_another_cluster_leaves_a_revoked_server_and_does_not_return() {
    let mesh = YamlMesh::start("").await;
    let mut open = greeted(&mesh).await;
    let client = WorkloadApiClient::connect_to(socket(&mesh.servers[2])).await.unwrap();
    // The server does not get the list, so it goes on as a thief would.
    mesh.west.fake_control.apply(&[&revoking(&mesh, &leaf(&client.fetch_x509_svid().await.unwrap()))], vec![]).await;
    assert!(timeout(TIMEOUT, open.read_u8()).await.unwrap().is_err());
    assert_eq!(mesh.clients("ratings")[3].get("/", &[]).await.status, 503);
}

#[tokio::test]
async fn a_server_ends_the_connections_of_a_revoked_caller_and_serves_others() {
    let mesh = YamlMesh::start("").await;
    let mut open = greeted(&mesh).await;
    let client = WorkloadApiClient::connect_to(socket(&mesh.callers[1])).await.unwrap();
    mesh.east.fake_control.apply(&[&revoking(&mesh, &leaf(&client.fetch_x509_svid().await.unwrap()))], vec![]).await;
    assert!(timeout(TIMEOUT, open.read_u8()).await.unwrap().is_err());
    // The reset of the connection may overtake the alert.
    eventually("the caller learns why", || async {
        let reply = mesh.clients("ratings")[3].get("/", &[]).await;
        assert!(reply.status >= 500, "{}", reply.body);
        if reply.body.contains("refused the certificate of this process") { Ok(()) } else { Err(reply.body) }
    })
    .await;
    assert_eq!(mesh.clients("ratings")[0].get("/", &[]).await.status, 200);
}
