//! TLS origination, at a sidecar and at an egress gateway.

use std::{net::SocketAddr, sync::Arc};

use isthmus_proxy::Ingress;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::{RootCertStore, ServerConfig, crypto::aws_lc_rs, server::WebPkiClientVerifier};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::{PROTOCOLS, assert_fails, entry, get, object, start, static_entry};
use crate::support::{
    Config, PORT, Sidecar,
    echo::Speaks,
    eventually,
    ways::Way,
    yaml::{mesh_config, security_object},
};

const HOST: &str = "api.example.test";

/// Two TLS servers for [`HOST`], of which the second one demands a client certificate.
struct Servers {
    addresses: [SocketAddr; 2],
    /// It has `ca.crt`, `tls.crt` and `tls.key`, and a foreign root as `other.crt`.
    files: TempDir,
}

fn authority() -> CertifiedIssuer<'static, KeyPair> {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(parameters, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap()
}

impl Servers {
    async fn start(backend: SocketAddr) -> Self {
        let ca = authority();
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let files = tempfile::tempdir().unwrap();
        let leaf = CertificateParams::new([HOST.to_owned()]).unwrap().signed_by(&key, &ca).unwrap();
        let texts = [ca.pem(), leaf.pem(), key.serialize_pem(), authority().pem(), String::new()];
        for (name, text) in ["ca.crt", "tls.crt", "tls.key", "other.crt", "empty"].into_iter().zip(texts) {
            std::fs::write(files.path().join(name), text).unwrap();
        }
        let (mut roots, provider) = (RootCertStore::empty(), Arc::new(aws_lc_rs::default_provider()));
        roots.add(ca.der().clone()).unwrap();
        let mutual = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build().unwrap();
        let [simple, mutual] = [WebPkiClientVerifier::no_client_auth(), mutual].map(|verifier| {
            let builder = ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
            let builder = builder.unwrap().with_client_cert_verifier(verifier);
            builder.with_single_cert(vec![leaf.der().clone()], key.serialize_der().try_into().unwrap()).unwrap()
        });
        Self { addresses: [serve(simple, backend).await, serve(mutual, backend).await], files }
    }

    /// Returns the ServiceEntry of a server, a rule with this `tls`, and the Secret `client` for a service account.
    fn objects(&self, server: usize, tls: &str, reader: &str) -> String {
        let tls = tls.replace("DIR", self.files.path().to_str().unwrap());
        let read = |name| format!("{name}: {:?}", std::fs::read_to_string(self.files.path().join(name)).unwrap());
        let data = ["ca.crt", "tls.crt", "tls.key"].map(read).join(", ");
        let metadata =
            format!("name: client, namespace: bookinfo, annotations: {{isthmus.dev/service-accounts: {reader}}}");
        let rule =
            format!("host: {HOST}, trafficPolicy: {{portLevelSettings: [{{port: {{number: 80}}, tls: {{{tls}}}}}]}}");
        format!("apiVersion: v1\nkind: Secret\nmetadata: {{{metadata}}}\nstringData: {{{data}}}\n")
            + &static_entry(HOST, "HTTP", self.addresses[server])
            + &object("DestinationRule", "api", &rule)
    }
}

pub async fn serve(config: ServerConfig, backend: SocketAddr) -> SocketAddr {
    let (acceptor, listener) =
        (TlsAcceptor::from(Arc::new(config)), TcpListener::bind((backend.ip(), 0)).await.unwrap());
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let accepting = acceptor.accept(tcp);
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut accepting.await?, &mut TcpStream::connect(backend).await?).await
            });
        }
    });
    address
}

#[tokio::test]
async fn a_sidecar_originates_tls_and_verifies_the_server() {
    let (mut mesh, outside) = start().await;
    let servers = Servers::start(outside).await;
    for (server, tls, failure) in [
        (0, "SIMPLE, caCertificates: DIR/ca.crt", None),
        (0, "SIMPLE, caCertificates: DIR/other.crt", Some("is not trusted")),
        (0, "SIMPLE, caCertificates: DIR/empty", Some("no root certificate")),
        (0, "SIMPLE, caCertificates: DIR/missing", Some("cannot read")),
        (0, "SIMPLE, caCertificates: DIR/ca.crt, caCrl: DIR/ca.crt", Some("revocation list cannot be read")),
        (0, "SIMPLE, caCertificates: DIR/ca.crt, caCrl: DIR/empty", Some("is empty")),
        (0, "SIMPLE, caCertificates: DIR/ca.crt, sni: b.test", Some("is not for b.test")),
        (0, "SIMPLE, caCertificates: DIR/ca.crt, subjectAltNames: [c.test]", Some("is not for c.test")),
        (0, "SIMPLE, credentialName: client, sni: b.test, subjectAltNames: [api.example.test]", None),
        (0, "SIMPLE, insecureSkipVerify: true", None),
        (0, "SIMPLE", Some("certificate")),
        (1, "MUTUAL, caCertificates: DIR/ca.crt, clientCertificate: DIR/tls.crt, privateKey: DIR/tls.key", None),
        (1, "MUTUAL, credentialName: client", None),
        (1, "MUTUAL, credentialName: missing", Some("no Secret")),
    ] {
        mesh.apply(&servers.objects(server, &format!("mode: {tls}"), "curl")).await;
        if let Some(reason) = failure {
            assert_fails(&get(&mesh, HOST).await, 503, reason);
            continue;
        }
        for speaks in PROTOCOLS {
            assert_eq!(mesh.client(Way::SameCluster, speaks, HOST).get("/", &[]).await.received().workload, "outside");
        }
    }
}

#[tokio::test]
async fn a_port_that_an_entry_adds_to_a_service_has_a_policy_of_its_own() {
    let (mut mesh, outside) = start().await;
    let servers = Servers::start(outside).await;
    let (to, directory) = (servers.addresses[0], servers.files.path().display());
    let add_port =
        |service, target| entry(&format!("{service}.bookinfo.svc.cluster.local"), "HTTP", target, "resolution: DNS");
    let tls = format!("mode: SIMPLE, caCertificates: {directory}/ca.crt, sni: {HOST}");
    let rule =
        format!("host: secure, trafficPolicy: {{portLevelSettings: [{{port: {{number: 80}}, tls: {{{tls}}}}}]}}");
    let objects = [
        object(
            "Service",
            "secure",
            &format!("selector: {{app: secure}}, ports: [{{port: 443, targetPort: {}}}]", to.port()),
        ),
        object("WorkloadEntry", "secure", &format!("address: {}, labels: {{app: secure}}", to.ip())),
        object("DestinationRule", "secure", &rule),
        add_port("secure", 443),
        add_port("ratings", PORT),
    ];
    mesh.apply(&objects.concat()).await;
    assert_eq!(get(&mesh, "secure.bookinfo.svc.cluster.local").await.received().workload, "outside");
    assert_eq!(get(&mesh, "ratings.bookinfo.svc.cluster.local").await.received().workload, "ratings-v1");
}

#[tokio::test]
async fn a_sidecar_terminates_the_tls_of_a_port_and_lets_no_client_past_it() {
    let (mut mesh, outside) = start().await;
    let files = Servers::start(outside).await.files;
    let objects = |client_tls: &str, client_roots: &str| {
        let tls = format!(
            "mode: MUTUAL, serverCertificate: DIR/tls.crt, privateKey: DIR/tls.key, caCertificates: DIR/{client_roots}"
        );
        let listener = |port, rest| format!("{{port: {{{port}}}, defaultEndpoint: '0.0.0.0:{PORT}', {rest}}}");
        let secure = listener("number: 7443, protocol: HTTPS", format!("tls: {{{tls}}}"));
        let plain = listener("number: 7080, protocol: HTTP", String::new());
        let policy = format!("portLevelSettings: [{{port: {{number: 7443}}, tls: {{mode: {client_tls}}}}}]");
        let objects = [
            object(
                "Sidecar",
                "s",
                &format!("workloadSelector: {{labels: {{app: ratings}}}}, ingress: [{secure}, {plain}]"),
            ),
            object(
                "Service",
                "front",
                "selector: {app: ratings}, ports: [{name: http, port: 7443}, {name: tcp, port: 7080}]",
            ),
            object("DestinationRule", "front", &format!("host: front, trafficPolicy: {{{policy}}}")),
        ];
        objects.concat().replace("DIR", files.path().to_str().unwrap())
    };
    let (secure, plain) = ("front.bookinfo.svc.cluster.local:7443", "front.bookinfo.svc.cluster.local:7080");
    let simple = format!("SIMPLE, sni: {HOST}, caCertificates: DIR/ca.crt");
    let mutual = simple.replace("SIMPLE", "MUTUAL, clientCertificate: DIR/tls.crt, privateKey: DIR/tls.key");
    assert_eq!(mesh.apply(&objects(&mutual, "ca.crt")).await, []);
    assert_eq!(get(&mesh, plain).await.received().workload, "ratings-v1");
    for speaks in PROTOCOLS {
        let forged = [("x-forwarded-client-cert", "URI=forged")];
        let received = mesh.client(Way::SameCluster, speaks, secure).get("/", &forged).await.received();
        let named = received.header("x-forwarded-client-cert");
        assert!(named.contains(&format!("DNS={HOST},By=")) && !named.contains("forged"), "{named}");
        assert_eq!(received.is_http2, matches!(speaks, Speaks::Grpc));
    }
    // The first of these meets the open connections.
    for (client_tls, client_roots) in [(&*mutual, "other.crt"), (&*simple, "ca.crt"), ("DISABLE", "ca.crt")] {
        mesh.apply(&objects(client_tls, client_roots)).await;
        mesh.echo.take();
        assert_ne!(get(&mesh, secure).await.status, 200, "{client_tls}");
        assert!(mesh.echo.take().is_empty());
    }
}

const TRACING: &str = "---
apiVersion: install.istio.io/v1alpha1
kind: IstioOperator
spec:
  meshConfig:
    defaultConfig: {tracing: {sampling: 100}}
    defaultProviders: {tracing: [a]}
    extensionProviders: [{name: a, zipkin: {service: api.example.test, port: 80}}]";

#[tokio::test]
async fn spans_reach_a_collector_outside_over_tls() {
    let (mut mesh, outside) = start().await;
    let servers = Servers::start(outside).await;
    mesh.apply(&(servers.objects(0, "mode: SIMPLE, caCertificates: DIR/ca.crt", "curl") + TRACING)).await;
    get(&mesh, HOST).await;
    eventually("the collector has a span", || async {
        let requests = mesh.echo.take();
        if requests.iter().any(|request| request.body.contains("traceId")) {
            Ok(())
        } else {
            Err(format!("{requests:?}"))
        }
    })
    .await;
}

const ROUTES: &str = "hosts: [api.example.test], gateways: [mesh, egress], http: [
  {match: [{gateways: [mesh], port: 80}], route: [{destination: {host: egress, subset: api, port: {number: 8443}}}]},
  {match: [{gateways: [egress], port: 8443}], route: [{destination: {host: api.example.test, port: {number: 80}}}],
   headers: {request: {set: {x-via: gateway}}}}]";

#[tokio::test]
async fn requests_leave_through_an_egress_gateway_that_originates_tls() {
    let (mut mesh, outside) = start().await;
    let servers = Servers::start(outside).await;
    let config = mesh.config(Way::SameCluster, "egress-v1", 10);
    let gateway = Sidecar::start(Config { ingress: Some(Ingress::default()), ..config });
    let objects = |account: &str| {
        let pod = "labels: {app: egress, security.istio.io/tlsMode: disabled}";
        let server = format!("port: {{number: 8443, protocol: HTTPS}}, hosts: [{HOST}], tls: {{mode: ISTIO_MUTUAL}}");
        let subset = format!("name: api, trafficPolicy: {{tls: {{mode: ISTIO_MUTUAL, sni: {HOST}}}}}");
        servers.objects(1, "mode: MUTUAL, credentialName: client", "egress")
            + &object("Service", "egress", "selector: {app: egress}, ports: [{name: https, port: 8443}]")
            + &object("WorkloadEntry", "a", &format!("{pod}, address: {}, serviceAccount: {account}", gateway.address))
            + &object("Gateway", "egress", &format!("selector: {{app: egress}}, servers: [{{{server}}}]"))
            + &object("DestinationRule", "egress", &format!("host: egress, subsets: [{{{subset}}}]"))
            + &object("VirtualService", "api", ROUTES)
    };
    eventually("the gateway follows its control", || async {
        let streams = mesh.east.fake_control.streams();
        if streams > mesh.servers.len() + 1 { Ok(()) } else { Err(streams.to_string()) }
    })
    .await;
    assert_eq!(mesh.apply(&objects("egress")).await, []);
    let listens = || async { TcpStream::connect(gateway.port(8443)).await.map_err(|error| error.to_string()) };
    eventually("the gateway listens", listens).await;
    for speaks in PROTOCOLS {
        let received = mesh.client(Way::SameCluster, speaks, HOST).get("/", &[]).await.received();
        assert_eq!((&*received.workload, &*received.header("x-via")), ("outside", "gateway"));
    }
    mesh.apply(&objects("another")).await;
    assert_fails(&get(&mesh, HOST).await, 503, "/sa/another");
}

#[tokio::test]
async fn istio_mutual_reaches_a_service_that_an_entry_names_and_only_the_listed_accounts() {
    let (mut mesh, _) = start().await;
    let endpoints =
        "location: MESH_INTERNAL, resolution: DNS, endpoints: [{address: details.bookinfo.svc.cluster.local}]";
    let objects = |names: &str| {
        let policy = format!("trafficPolicy: {{tls: {{mode: ISTIO_MUTUAL, subjectAltNames: [{names}]}}}}");
        entry("details.global", "HTTP", crate::support::PORT, endpoints)
            + &object("DestinationRule", "global", &format!("host: details.global, {policy}"))
            + &object("DestinationRule", "details", &format!("host: details, {policy}"))
    };
    let hosts = ["details.global", "details.bookinfo.svc.cluster.local:9080"];
    for names in ["", "'spiffe://cluster.local/ns/bookinfo/sa/details'"] {
        mesh.apply(&objects(names)).await;
        for host in hosts {
            let received = get(&mesh, host).await.received();
            assert!(received.header("x-forwarded-client-cert").ends_with("/sa/curl"), "{host}: {received:?}");
        }
    }
    mesh.apply(&objects("'spiffe://cluster.local/ns/bookinfo/sa/ratings'")).await;
    for host in hosts {
        assert_fails(&get(&mesh, host).await, 503, "bookinfo/details, which subjectAltNames");
    }
}

#[tokio::test]
async fn an_authorizer_whose_tls_rule_is_hidden_is_not_called_in_plaintext() {
    let (mut mesh, outside) = start().await;
    let provider = format!("extensionProviders: [{{name: own, envoyExtAuthzHttp: {{service: {HOST}, port: 80}}}}]");
    let custom = "selector: {matchLabels: {app: ratings}}, action: CUSTOM, provider: {name: own}, rules: [{}]";
    let guard = mesh_config(&provider) + &security_object("AuthorizationPolicy", "a", custom);
    for (mode, status) in [("DISABLE", 200), ("SIMPLE", 403)] {
        let rule = format!("host: {HOST}, exportTo: [.], trafficPolicy: {{tls: {{mode: {mode}}}}}");
        let objects = static_entry(HOST, "HTTP", outside) + &object("DestinationRule", "api", &rule);
        mesh.apply(&(guard.clone() + &objects.replace("bookinfo", "other"))).await;
        assert_eq!(mesh.clients("ratings")[0].get("/", &[]).await.status, status, "{mode}");
    }
    eventually("the report of the failure", || async {
        let guards = mesh.east.fake_control.failed_guards();
        if guards.contains(&format!("the authorizer {HOST}:80")) { Ok(()) } else { Err(format!("{guards:?}")) }
    })
    .await;
}
