//! A certificate authority outside the mesh, and clients that trust it.

use std::{io, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use http_body_util::Empty;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{BasicConstraints, Certificate, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};
use rustls::{ClientConfig, RootCertStore, crypto::aws_lc_rs};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub fn new() -> Self {
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        Self(CertifiedIssuer::self_signed(parameters, key).unwrap())
    }

    fn issue(&self, name: &str) -> (Certificate, KeyPair) {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut parameters = CertificateParams::new([name.to_owned()]).unwrap();
        if name.starts_with("spiffe://") {
            parameters.subject_alt_names = vec![SanType::URI(name.try_into().unwrap())];
        }
        (parameters.signed_by(&key, &self.0).unwrap(), key)
    }

    /// Returns a Secret for each host, with the same name.
    pub fn secrets(&self, hosts: &[&str]) -> String {
        let secret = |host: &&str| {
            let (certificate, key) = self.issue(host);
            let data =
                serde_json::json!({ "cert": certificate.pem(), "key": key.serialize_pem(), "cacert": self.0.pem() });
            format!(
                "---\napiVersion: v1\nkind: Secret\nmetadata: {{name: {host}, namespace: istio-system}}\nstringData: {data}\n"
            )
        };
        hosts.iter().map(secret).collect()
    }

    /// Connects with a server name, and with a certificate for the name `client`.
    pub async fn connect(&self, to: SocketAddr, name: &str, client: Option<&str>) -> io::Result<TlsStream<TcpStream>> {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();
        let builder = ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into());
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let mut config = match client.map(|name| self.issue(name)) {
            Some((certificate, key)) => builder
                .with_client_auth_cert(vec![certificate.into()], key.serialize_der().try_into().unwrap())
                .unwrap(),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".into()];
        let tcp = TcpStream::connect(to).await?;
        tcp.set_nodelay(true)?;
        TlsConnector::from(Arc::new(config)).connect(name.to_owned().try_into().unwrap(), tcp).await
    }

    pub async fn https(&self, to: SocketAddr, name: &str, client: Option<&str>) -> Https {
        let Ok(stream) = self.connect(to, name, client).await else { return Https(None) };
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
        let opened = handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
        Https(opened.ok().map(|(sender, connection)| {
            tokio::spawn(connection);
            sender
        }))
    }
}

/// One connection.
pub struct Https(Option<SendRequest<Empty<Bytes>>>);

impl Https {
    /// Returns the status of a request. `None`: the connection has failed.
    pub async fn status(&mut self, host: &str) -> Option<u16> {
        let request = http::Request::get(format!("https://{host}/public")).body(Empty::new()).unwrap();
        Some(self.0.as_mut()?.send_request(request).await.ok()?.status().as_u16())
    }
}
