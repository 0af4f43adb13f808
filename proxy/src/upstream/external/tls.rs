//! TLS origination. Files and Secrets are read for each connection, so a replaced certificate counts from the next one.

use std::{collections::HashMap, io, sync::Arc};

use isthmus_http::{ReadAhead, Transport};
use isthmus_mesh::model::{ClientTls, ClientTlsMode, credential::Pem};
use isthmus_runtime::{
    identity::Identity,
    tls::{
        self, AllowedPeers,
        origination::{Origination, Trust},
    },
};
use parking_lot::Mutex;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::io::AsyncReadExt as _;
use tokio_rustls::TlsConnector;

use crate::{
    tls::credentials::Credentials,
    upstream::{failure::describe, inner_protocol::InnerProtocol, tls_transport::TlsTransport},
};

/// The largest file with certificates, in bytes. All public roots have a fifth of it.
const MAX_FILE: u64 = 1 << 20;
/// The most configurations that are kept, with their sessions for resumption.
const MAX_CONFIGS: usize = 64;

/// TLS towards one server.
#[derive(PartialEq, Eq, Hash)]
pub(crate) struct ServerTls {
    pub(crate) settings: ClientTls,
    pub(crate) server_name: String,
}

/// Begins TLS on connections. All workers share it.
#[derive(Default)]
pub(crate) struct Originator {
    configs: Mutex<HashMap<Origination, Arc<ClientConfig>>>,
}

impl Originator {
    /// Makes the handshake, with the proxy's own certificates if the mode asks for one.
    pub(crate) async fn connect(
        &self,
        ServerTls { settings, server_name }: &ServerTls,
        (identity, credentials): (&Identity, &Credentials),
        protocol: InnerProtocol,
        stream: Box<dyn Transport>,
    ) -> io::Result<Box<dyn Transport>> {
        let alpn: &'static [&'static [u8]] = match protocol {
            InnerProtocol::Http1 => &[b"http/1.1"],
            InnerProtocol::Http2 => &[b"h2"],
            InnerProtocol::Tcp | InnerProtocol::TcpToPod => &[],
        };
        let names = &settings.subject_alt_names;
        let config = if settings.mode == ClientTlsMode::IstioMutual {
            tls::client_config(identity, AllowedPeers::Ids(names.iter().flat_map(|id| id.parse()).collect()), alpn)
        } else {
            let (pem, trust) = read_certificates(settings, credentials).await?;
            self.config(Origination { pem, trust, names: names.clone(), alpn })?
        };
        let name = ServerName::try_from(server_name.clone());
        let name = name.map_err(|_| io::Error::other(format!("{server_name:?} is no server name; set tls.sni")))?;
        match TlsConnector::from(config).connect(name, ReadAhead::new(stream)).await {
            Ok(stream) => {
                let chain =
                    stream.get_ref().1.peer_certificates().filter(|_| settings.mode == ClientTlsMode::IstioMutual);
                let trust = chain.map(|chain| tls::VerifiedPeer::new(identity, chain).watch(std::time::Duration::ZERO));
                Ok(Box::new(TlsTransport::to_server(stream, trust.unwrap_or_default(), protocol != InnerProtocol::Tcp)))
            }
            Err(error) => Err(io::Error::other(format!("the TLS handshake failed: {}", describe(&error)))),
        }
    }

    fn config(&self, origination: Origination) -> io::Result<Arc<ClientConfig>> {
        if let Some(config) = self.configs.lock().get(&origination) {
            return Ok(Arc::clone(config));
        }
        let config = origination.client_config().map_err(io::Error::other)?;
        let mut configs = self.configs.lock();
        if configs.len() >= MAX_CONFIGS {
            configs.clear();
        }
        configs.insert(origination, Arc::clone(&config));
        Ok(config)
    }
}

async fn read_certificates(settings: &ClientTls, credentials: &Credentials) -> io::Result<(Pem, Trust)> {
    let is_mutual = settings.mode == ClientTlsMode::Mutual;
    let ca_file = settings.ca_file.as_ref().filter(|file| *file != "system");
    let mut pem = match &settings.credential_name {
        Some(name) => read_secret(credentials, name)?,
        None => Pem {
            chain: read_file(credentials, settings.certificate_file.as_ref().filter(|_| is_mutual)).await?,
            private_key: read_file(credentials, settings.key_file.as_ref().filter(|_| is_mutual)).await?,
            roots: read_file(credentials, ca_file).await?,
            revocations: read_revocations(credentials, settings.crl_file.as_ref()).await?,
        },
    };
    if let Some(name) = &settings.ca_credential_name {
        Pem { roots: pem.roots, revocations: pem.revocations, .. } = read_secret(credentials, name)?;
    }
    pem.roots = settings.ca_pem.clone().unwrap_or(pem.roots);
    if !is_mutual {
        (pem.chain, pem.private_key) = Default::default();
    } else if pem.chain.is_empty() {
        return Err(io::Error::other(
            "the mode MUTUAL has no client certificate; give it as tls.crt or clientCertificate",
        ));
    }
    // Roots that are named but empty must not be replaced by public ones. In the mode SIMPLE, a Secret is only for roots.
    let simple_secret = settings.credential_name.as_ref().filter(|_| !is_mutual);
    let named = ca_file.or(settings.ca_pem.as_ref()).or(settings.ca_credential_name.as_ref()).or(simple_secret);
    let trust = if named.is_some() || !pem.roots.is_empty() { Trust::Configured } else { Trust::System };
    Ok((pem, if settings.insecure_skip_verify { Trust::Any } else { trust }))
}

fn read_secret(credentials: &Credentials, name: &str) -> io::Result<Pem> {
    credentials.get(name).map(Arc::unwrap_or_clone).ok_or_else(|| {
        let annotation = isthmus_mesh::model::credential::READERS_ANNOTATION;
        io::Error::other(format!(
            "this proxy has no Secret {name}; create it, with its service account in {annotation}"
        ))
    })
}

/// A failed download leaves an empty file, which must not pass for a rule without a list.
async fn read_revocations(credentials: &Credentials, path: Option<&String>) -> io::Result<String> {
    let text = read_file(credentials, path).await?;
    match path {
        Some(path) if text.is_empty() => {
            Err(io::Error::other(format!("the revocation list {path} is empty; write it again, or remove caCrl")))
        }
        _ => Ok(text),
    }
}

async fn read_file(credentials: &Credentials, path: Option<&String>) -> io::Result<String> {
    let mut text = String::new();
    let Some(path) = path else { return Ok(text) };
    credentials.check_file(path).map_err(io::Error::other)?;
    let reading = async {
        let metadata = tokio::fs::metadata(path).await?;
        if !metadata.is_file() || metadata.len() > MAX_FILE {
            return Err(io::Error::other(format!("it is not a regular file of at most {MAX_FILE} bytes")));
        }
        tokio::fs::File::open(path).await?.take(MAX_FILE).read_to_string(&mut text).await
    };
    reading.await.map_err(|error| io::Error::other(format!("the proxy cannot read {path}: {error}")))?;
    Ok(text)
}
