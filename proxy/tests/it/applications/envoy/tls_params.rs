//! With the same `tls_params`, a client negotiates the same with Envoy and with an ingress.

use std::{net::SocketAddr, sync::Arc};

use rustls::{
    ClientConfig, RootCertStore,
    crypto::aws_lc_rs,
    version::{TLS12, TLS13},
};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{
    connections::envoy_filter,
    process::{Envoy, cluster, extension, http_chain, merge, yaml},
};
use crate::support::yaml::YamlMesh;

const OBJECTS: &str = "
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: edge, namespace: bookinfo}
spec: {servers: [{port: {number: 443, protocol: HTTPS}, tls: {mode: SIMPLE, credentialName: a}, hosts: ['*']}]}
---
apiVersion: v1
kind: Secret
metadata: {name: a, namespace: istio-system}
stringData: ";

/// The parameters, with a part of the result for a client of TLS 1.2 and for a client of TLS 1.3.
const CASES: [(&str, [&str; 2]); 6] = [
    ("ecdh_curves: [P-384]", ["secp384r1", "secp384r1"]),
    ("tls_minimum_protocol_version: TLSv1_3", ["refused", "TLS13"]),
    ("tls_maximum_protocol_version: TLSv1_2", ["ECDHE", "refused"]),
    ("cipher_suites: ['[ECDHE-ECDSA-CHACHA20-POLY1305|ECDHE-RSA-CHACHA20-POLY1305]']", ["CHACHA20", "TLS13"]),
    ("signature_algorithms: [ecdsa_secp256r1_sha256]", ["ECDHE", "TLS13"]),
    ("signature_algorithms: [rsa_pss_rsae_sha256]", ["refused", "refused"]),
];

fn transport_socket(context: &Value) -> Value {
    let socket = extension("transport_sockets.tls.v3.DownstreamTlsContext", json!({ "common_tls_context": context }));
    json!({ "transport_socket": merge(socket, json!({ "name": "envoy.transport_sockets.tls" })) })
}

/// Returns the cipher suite and the group of a handshake.
async fn negotiate(to: SocketAddr, client: &TlsConnector) -> String {
    let tcp = TcpStream::connect(to).await.unwrap();
    let Ok(stream) = client.connect("a.test".try_into().unwrap(), tcp).await else { return "refused".into() };
    let (_, session) = stream.get_ref();
    let suite = session.negotiated_cipher_suite().unwrap().suite();
    format!("{suite:?} {:?}", session.negotiated_key_exchange_group().unwrap().name())
}

#[tokio::test]
async fn handshakes_end_as_in_envoy() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = rcgen::CertificateParams::new(["a.test".to_owned()]).unwrap().self_signed(&key).unwrap();
    let clients = [&TLS12, &TLS13].map(|version| {
        let mut roots = RootCertStore::empty();
        roots.add(certificate.der().clone()).unwrap();
        let builder = ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into());
        let builder = builder.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots);
        let mut config = builder.with_no_client_auth();
        config.resumption = rustls::client::Resumption::disabled();
        TlsConnector::from(Arc::new(config))
    });
    let objects = format!("{OBJECTS}{}", json!({ "cert": certificate.pem(), "key": key.serialize_pem() }));
    let mut mesh = YamlMesh::start(&objects).await;
    let ingress = mesh.start_built_in_ingress(8443).await;
    let certificates = json!([{
        "certificate_chain": { "inline_string": certificate.pem() },
        "private_key": { "inline_string": key.serialize_pem() },
    }]);
    let chains = CASES.map(|(parameters, _)| {
        let socket = transport_socket(&json!({ "tls_certificates": certificates, "tls_params": yaml(parameters) }));
        merge(socket, json!({ "filters": http_chain(None, "DEFAULT") }))
    });
    let envoy = Envoy::start(&mesh, &chains, vec![cluster("application", mesh.servers[2].port(9100))], false).await;
    let matching = yaml("{context: GATEWAY, listener: {name: '0.0.0.0_8443', filterChain: {sni: a.test}}}");
    for (index, (parameters, results)) in CASES.into_iter().enumerate() {
        let socket = transport_socket(&json!({ "tls_params": yaml(parameters) }));
        mesh.apply(&(objects.clone() + &envoy_filter("FILTER_CHAIN", &matching, &socket))).await;
        for to in [envoy.listener(index), ingress.port(8443)] {
            for (client, wanted) in clients.iter().zip(results) {
                let result = negotiate(to, client).await;
                assert!(result.contains(wanted), "{parameters} at {to}: {result}");
            }
        }
    }
}
