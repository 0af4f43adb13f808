//! Reading the server name and the protocols of a ClientHello takes no byte from the stream, and does not depend on how the
//! bytes arrive.

use std::sync::Arc;

use isthmus_http::Rewind;
use isthmus_proxy::parsers::{ClientHello, parse_server_name, read_client_hello};
use rustls::{ClientConfig, ClientConnection, RootCertStore, crypto::aws_lc_rs};
use tokio::io::AsyncReadExt;

use crate::target::Target;

const NAME: &str = "9080.cart.shop.svc.clusterset.local";

pub(crate) fn target() -> Target {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    Target::new(vec![client_hello(), NAME.into()], move |input| {
        let [whole, halves] = [0, input.len() / 2].map(|cut| runtime.block_on(read(input, cut)));
        // Bytes behind a complete ClientHello may be invalid, and only one of the two has seen them.
        assert!(whole.is_none() || whole == halves, "{whole:?}, {halves:?}");
        let name = whole.and_then(|hello| hello.server_name);
        parse_server_name(&name.unwrap_or_else(|| String::from_utf8_lossy(input).into())).is_some()
    })
}

async fn read(input: &[u8], cut: usize) -> Option<ClientHello> {
    let (first, second) = input.split_at(cut);
    let (mut stream, mut forwarded) = (Rewind::new(first.chain(second)), vec![]);
    let hello = read_client_hello(&mut stream).await;
    stream.read_to_end(&mut forwarded).await.unwrap();
    assert_eq!(forwarded, input);
    hello
}

fn client_hello() -> Vec<u8> {
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let mut config = builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
    config.alpn_protocols = vec![b"istio-h2".into(), b"istio".into(), b"h2".into()];
    let mut bytes = vec![];
    ClientConnection::new(Arc::new(config), NAME.try_into().unwrap()).unwrap().write_tls(&mut bytes).unwrap();
    bytes
}
