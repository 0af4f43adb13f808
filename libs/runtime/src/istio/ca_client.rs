//! Requests a certificate from Istio's CA, as Istio's own agent does. istiod and istio-csr both have this service.

use std::{path::PathBuf, time::Duration};

use isthmus_mesh::{
    model::{credential::Pem, istio::Roots},
    name::SpiffeId,
};
use isthmus_wire::istio::{
    CertificateRequest, Struct, istio_certificate_service_client::IstioCertificateServiceClient,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair, SanType};
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::{Code, transport::Channel};

use crate::{
    grpc,
    identity::{Leaf, LeafError},
    tls::origination::{Origination, Trust},
};

/// The longest time for one request, with its connection.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The lifetime that is asked for, in seconds. It is the default of Istio's agent.
const LIFETIME_SECONDS: i64 = 24 * 3600;
/// The largest answer that is read, in bytes.
const MAX_ANSWER_BYTES: usize = 256 * 1024;

/// Why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The token is missing.
    #[error("cannot read the token {}: {reason}; recreate the pod", path.display())]
    Token {
        /// Its file.
        path: PathBuf,
        /// What failed.
        reason: String,
    },
    /// No key or request could be made.
    #[error("cannot make a key: {0}")]
    Key(#[from] rcgen::Error),
    /// The CA did not answer, or its identity could not be verified.
    #[error("no answer: {0}; check that Istio's CA runs at the address in the value istio.caAddress")]
    Unavailable(String),
    /// The CA refused.
    #[error("the CA refuses: {reason}; {remedy}")]
    Refused {
        /// What it has said.
        reason: String,
        /// What to check.
        remedy: &'static str,
    },
    /// The answer has no usable certificate.
    #[error("the answer cannot be used: {0}")]
    Unusable(#[from] LeafError),
    /// The certificate has another name.
    #[error("the certificate is for {issued} instead of {wanted}; set meshConfig.trustDomain to Istio's trust domain")]
    WrongName {
        /// The name that it has.
        issued: SpiffeId,
        /// The name that was asked for.
        wanted: SpiffeId,
    },
}

/// Asks for the certificates of one workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaClient {
    /// The address of the CA, `host:port`. Its certificate must be for that host.
    pub address: String,
    /// Istio's name of this cluster.
    pub cluster_id: String,
    /// The roots by which the CA is verified.
    pub roots: Roots,
    /// The token of this process. It is read for each request, because the kubelet replaces it.
    pub token_file: PathBuf,
    /// The name that the certificate must have.
    pub identity: SpiffeId,
    /// True if the token is that of a node proxy, and the name is that of a pod on its node.
    pub impersonates: bool,
}

impl CaClient {
    /// Makes a key, and requests a certificate for it.
    ///
    /// # Errors
    /// [`CertificateError`].
    pub async fn request(&self) -> Result<Leaf, CertificateError> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let request = self.authenticated(self.message(&key)?).await?;
        let calling = async {
            let channel = self.connect().await.map_err(|error| CertificateError::Unavailable(error.to_string()))?;
            let mut client = IstioCertificateServiceClient::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES);
            client.create_certificate(request).await.map_err(|status| self.explain(&status))
        };
        let timed_out = |_| CertificateError::Unavailable(format!("it took more than {} s", TIMEOUT.as_secs()));
        let answer = tokio::time::timeout(TIMEOUT, calling).await.map_err(timed_out)??;
        let pem = answer.into_inner().cert_chain.join("\n");
        let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok).collect();
        let leaf = Leaf::new(chain, &key.serialize_der())?;
        if leaf.spiffe != self.identity {
            return Err(CertificateError::WrongName { issued: leaf.spiffe, wanted: self.identity.clone() });
        }
        Ok(leaf)
    }

    fn message(&self, key: &KeyPair) -> Result<CertificateRequest, rcgen::Error> {
        let name = self.identity.to_string();
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        // istiod takes the name from the token. istio-csr also compares it with this one.
        params.subject_alt_names = vec![SanType::URI(name.as_str().try_into()?)];
        let impersonation = || Struct { fields: [("ImpersonatedIdentity".to_owned(), name.as_str().into())].into() };
        Ok(CertificateRequest {
            csr: params.serialize_request(key)?.pem()?,
            validity_duration: LIFETIME_SECONDS,
            metadata: self.impersonates.then(impersonation),
        })
    }

    async fn authenticated<T>(&self, message: T) -> Result<tonic::Request<T>, CertificateError> {
        let unreadable = |reason: String| CertificateError::Token { path: self.token_file.clone(), reason };
        let token = tokio::fs::read_to_string(&self.token_file).await.map_err(|error| unreadable(error.to_string()))?;
        let bearer = format!("Bearer {}", token.trim()).parse().map_err(|_| unreadable("it is no token".into()))?;
        let invalid = |_| CertificateError::Unavailable(format!("istio.clusterId {:?} is invalid", self.cluster_id));
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert("authorization", bearer);
        request.metadata_mut().insert("clusterid", self.cluster_id.parse().map_err(invalid)?);
        Ok(request)
    }

    async fn connect(&self) -> Result<Channel, Box<dyn std::error::Error + Send + Sync>> {
        let (host, _) = self.address.rsplit_once(':').ok_or("the address has no port")?;
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
        let pem = Pem { roots: self.roots.certificates.clone(), ..Pem::default() };
        let config =
            Origination { pem, trust: Trust::Configured, names: vec![], alpn: &[grpc::ALPN] }.client_config()?;
        let addresses = crate::lookup::addresses(&self.address).await?;
        let stream = TcpStream::connect(addresses.as_slice()).await?;
        stream.set_nodelay(true)?;
        Ok(grpc::channel_on(TlsConnector::from(config).connect(name, stream).await?, None))
    }

    fn explain(&self, status: &tonic::Status) -> CertificateError {
        let reason = grpc::error_chain(status);
        if !matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied | Code::InvalidArgument) {
            return CertificateError::Unavailable(reason);
        }
        // istiod says only "request authenticate failure", and logs the cause.
        let remedy = if self.impersonates {
            "check istio.clusterId, and that CA_TRUSTED_NODE_ACCOUNTS of istiod lists isthmus-system/node"
        } else {
            "check that istio.clusterId is Istio's name of this cluster; the log of istiod has the cause"
        };
        CertificateError::Refused { reason, remedy }
    }
}
