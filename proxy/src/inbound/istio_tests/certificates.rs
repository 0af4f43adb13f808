//! The certificate from Istio's CA, and where Istio's roots count.

use std::{net::SocketAddr, rc::Rc};

use isthmus_mesh::model::{
    CapturedPorts, Resource,
    istio::{Proxy, Settings},
};
use isthmus_runtime::{
    istio::{CaClient, IstioIdentity},
    slots::Slots,
    tls,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{
    authority::{Authority, TOKEN},
    run,
    sidecar::{Sidecar, listen, only_cart, pod, tcp_application},
};
use crate::{
    routing::forward::connect_by_address,
    upstream::{dial::Dial, inner_protocol::InnerProtocol},
};

const CART: &str = "cluster.local/ns/shop/sa/cart";

/// Connects as a sidecar of Istio's does for TCP, and reads the application's greeting.
async fn call(client: &IstioIdentity, to: SocketAddr) -> std::io::Result<TlsStream<TcpStream>> {
    let config = client.client_config(["spiffe://cluster.local/ns/shop/sa/db".parse().unwrap()].into(), &[b"istio"]);
    let mut stream = TlsConnector::from(config).connect(to.ip().into(), TcpStream::connect(to).await?).await?;
    assert_eq!(stream.read_u8().await?, b'+');
    Ok(stream)
}

async fn until_asked_again(istio: &Authority, times: usize) {
    let wanted = istio.state.borrow().requests.len() + times;
    istio.state.subscribe().wait_for(|state| state.requests.len() >= wanted).await.unwrap();
}

#[tokio::test]
async fn istios_root_vouches_neither_for_a_cluster_of_the_mesh_nor_at_its_port() {
    run(async {
        let istio = Authority::start();
        let sidecar = Sidecar::start(&istio, vec![only_cart()]).await;
        let to = sidecar.capture(tcp_application().await).await;
        call(&istio.identity(CART), to).await.unwrap();
        call(&istio.identity("local.mesh.test/ns/shop/sa/cart"), to).await.unwrap_err();
        assert_eq!(sidecar.count("isthmus_istio_handshake_failures_total", &["inbound"]), 1);

        let own = sidecar.worker.shared.connector.identity();
        assert_eq!(Vec::from_iter(own.trust().domains().map(ToString::to_string)), ["local.mesh.test"]);
        let worker = Rc::clone(&sidecar.worker);
        let acceptor = tls::server_config(own, tls::AllowedPeers::Any, &[], tls::ClientAuth::Required);
        let (served, mut ends) = tokio::sync::mpsc::unbounded_channel();
        let mesh_port = listen(move |stream| {
            let serving = crate::inbound::serve(Rc::clone(&worker), acceptor.clone().into(), Slots::new(1), stream);
            let served = served.clone();
            async move {
                serving.await;
                served.send(()).unwrap();
            }
        });
        // This client accepts the mesh's certificate, so that the server gets to see Istio's.
        let mut config = tls::client_config(own, tls::AllowedPeers::Any, &[]).as_ref().clone();
        config.client_auth_cert_resolver =
            istio.identity(CART).client_config([].into(), &[]).client_auth_cert_resolver.clone();
        let stream = TcpStream::connect(mesh_port.await).await.unwrap();
        let _stream = TlsConnector::from(std::sync::Arc::new(config)).connect("db".try_into().unwrap(), stream).await;
        ends.recv().await.unwrap();
        assert_eq!(sidecar.count("isthmus_proxy_refused_total", &["handshake"]), 2);
    })
    .await;
}

#[tokio::test]
async fn the_end_of_the_coexistence_closes_open_connections_and_refuses_new_ones() {
    run(async {
        let istio = Authority::start();
        let sidecar = Sidecar::start(&istio, vec![only_cart()]).await;
        let to = sidecar.capture(tcp_application().await).await;
        let mut open = call(&istio.identity(CART), to).await.unwrap();

        let mut after_restart = istio.settings();
        after_restart.installation.roots = None;
        sidecar.apply(vec![Resource::IstioSettings(Box::new(after_restart))], &[]).await;
        call(&istio.identity(CART), to).await.unwrap();
        open.write_all(b"\0").await.unwrap();
        assert_eq!(open.read_u8().await.unwrap(), 0, "a control that has not read the roots yet takes none away");
        assert_eq!(sidecar.certificates.rows().len(), 1);

        sidecar.apply(vec![], &[Settings::KEY.into()]).await;
        open.read_u8().await.unwrap_err();
        call(&istio.identity(CART), to).await.unwrap_err();
        assert_eq!(sidecar.certificates.rows(), []);
    })
    .await;
}

#[tokio::test]
async fn without_a_certificate_nothing_is_sent_and_the_ca_is_asked_until_it_answers() {
    run(async {
        let istio = Authority::start();
        istio.state.send_modify(|state| state.is_down = true);
        let application = tcp_application().await;
        let server = pod("cart", application.ip(), Proxy::Sidecar(CapturedPorts::AllExcept([].into())));
        let sidecar = Sidecar::without_certificate(&istio, vec![server]).await;
        until_asked_again(&istio, 1).await;
        let connected = connect_by_address(&sidecar.worker, Dial::external(application), InnerProtocol::Tcp).await;
        assert!(connected.err().unwrap().to_string().contains("no certificate from Istio's CA"));

        sidecar.set_token("an.old.token");
        istio.state.send_modify(|state| state.is_down = false);
        until_asked_again(&istio, 1).await;
        sidecar.set_token(&format!("{TOKEN}\n"));
        sidecar.worker.shared.istio.until_ready().await;
    })
    .await;
}

#[tokio::test]
async fn a_certificate_is_renewed_and_stays_while_the_ca_is_down() {
    run(async {
        let istio = Authority::start();
        istio.state.send_modify(|state| state.issues_expired = true);
        let sidecar = Sidecar::start(&istio, vec![]).await;
        let expiry = || sidecar.certificates.rows()[0].not_after;
        let first = expiry();
        istio.state.send_modify(|state| state.is_down = true);
        until_asked_again(&istio, 2).await;
        assert_eq!(expiry(), first);

        let mut changes = sidecar.worker.shared.istio.changes();
        istio.state.send_modify(|state| *state = Default::default());
        while expiry() == first {
            changes.changed().await.unwrap();
        }
    })
    .await;
}

#[tokio::test]
async fn only_a_node_proxy_names_the_identity_that_it_impersonates() {
    run(async {
        let istio = Authority::start();
        let token = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&token, TOKEN).unwrap();
        let installation = istio.settings().installation;
        let client = CaClient {
            address: installation.ca_address,
            cluster_id: installation.cluster_id,
            roots: installation.roots.unwrap(),
            token_file: token.path().into(),
            identity: format!("spiffe://{CART}").parse().unwrap(),
            impersonates: false,
        };
        client.request().await.unwrap();
        let of_node = CaClient { impersonates: true, ..client };
        of_node.request().await.unwrap();
        let names: Vec<_> = istio.state.borrow().requests.iter().map(|request| request.metadata.clone()).collect();
        assert_eq!(names[0], None);
        assert_eq!(
            names[1].as_ref().unwrap().fields["ImpersonatedIdentity"],
            format!("spiffe://{CART}").as_str().into()
        );

        let refused = CaClient { cluster_id: "other".into(), ..of_node.clone() }.request().await.unwrap_err();
        assert!(refused.to_string().contains("CA_TRUSTED_NODE_ACCOUNTS"), "{refused}");
        let address = of_node.address.replace("localhost", "127.0.0.1");
        let unverified = CaClient { address, ..of_node }.request().await.unwrap_err();
        assert!(unverified.to_string().contains("is not for 127.0.0.1"), "{unverified}");
        assert_eq!(istio.state.borrow().requests.len(), 3, "a server with another name never sees the token");
    })
    .await;
}
