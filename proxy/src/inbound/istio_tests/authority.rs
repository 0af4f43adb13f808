//! A CA with the service of istiod. Its keys are RSA, and its certificates have no subject, as Istio's do.

use std::sync::Arc;

use isthmus_mesh::model::istio::{Installation, Roots, Settings};
use isthmus_runtime::{
    drain::Drain,
    grpc,
    identity::Leaf,
    istio::{IstioIdentity, IstioRoots},
    listen,
};
use isthmus_wire::istio::{
    CertificateRequest, CertificateResponse,
    istio_certificate_service_server::{IstioCertificateService, IstioCertificateServiceServer},
};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateSigningRequestParams, CertifiedIssuer,
    DistinguishedName, ExtendedKeyUsagePurpose, IsCa, KeyPair, PublicKeyData, SanType,
};
use rustls::{ServerConfig, crypto::aws_lc_rs, pki_types::PrivateKeyDer};
use serde_json::{Value, json};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

pub(super) const TOKEN: &str = "the.valid.token";

/// How the CA answers, and what it was asked.
#[derive(Default)]
pub(super) struct State {
    pub(super) is_down: bool,
    /// Its certificates are due for renewal as soon as they are issued.
    pub(super) issues_expired: bool,
    pub(super) requests: Vec<CertificateRequest>,
}

#[derive(Clone)]
pub(super) struct Authority {
    root: Arc<CertifiedIssuer<'static, KeyPair>>,
    port: u16,
    pub(super) state: watch::Sender<State>,
}

fn rsa_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap()
}

fn uri(name: &str) -> SanType {
    SanType::URI(format!("spiffe://{name}").try_into().unwrap())
}

impl Authority {
    pub(super) fn start() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let root = Arc::new(CertifiedIssuer::self_signed(params, rsa_key()).unwrap());
        let listener = listen::tcp(([127, 0, 0, 1], 0).into()).unwrap();
        let authority = Self { root, port: listener.local_addr().unwrap().port(), state: watch::Sender::default() };
        let key = rsa_key();
        let leaf = authority.sign(vec![SanType::DnsName("localhost".try_into().unwrap())], &key);
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let builder = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let mut tls = builder.with_no_client_auth().with_single_cert(vec![leaf.into()], key).unwrap();
        tls.alpn_protocols = vec![grpc::ALPN.into()];
        let routes = tonic::service::Routes::new(IstioCertificateServiceServer::new(authority.clone()));
        tokio::spawn(grpc::serve(listener, Arc::new(tls), routes, Drain::new()));
        authority
    }

    fn sign(&self, names: Vec<SanType>, key: &impl PublicKeyData) -> Certificate {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.subject_alt_names = names;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        if self.state.borrow().issues_expired {
            params.not_after = rcgen::date_time_ymd(2020, 1, 1);
        }
        params.signed_by(key, &self.root).unwrap()
    }

    fn roots(&self) -> Roots {
        Roots { certificates: self.root.pem(), revocation_lists: String::new() }
    }

    pub(super) fn settings(&self) -> Settings {
        let installation = Installation {
            ca_address: format!("localhost:{}", self.port),
            cluster_id: "Kubernetes".into(),
            ambient: true,
            roots: Some(self.roots()),
        };
        Settings { installation, trust_domains: vec!["cluster.local".parse().unwrap()] }
    }

    /// Returns an identity for a client of the test. `name` is a SPIFFE ID without its scheme.
    pub(super) fn identity(&self, name: &str) -> IstioIdentity {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let leaf = Leaf::new(vec![self.sign(vec![uri(name)], &key).into()], &key.serialize_der()).unwrap();
        IstioIdentity::new(leaf, IstioRoots::new(&self.roots(), &self.settings().trust_domains))
    }

    /// Returns Envoy's `common_tls_context` for a service account of the namespace `shop`, whose peer must be `db`.
    pub(super) fn tls_context(&self, account: &str, alpn: &[&str]) -> Value {
        let key = rsa_key();
        let chain = self.sign(vec![uri(&format!("cluster.local/ns/shop/sa/{account}"))], &key).pem() + &self.root.pem();
        let peer = json!({"san_type": "URI", "matcher": {"exact": "spiffe://cluster.local/ns/shop/sa/db"}});
        json!({
            "tls_params": {"tls_minimum_protocol_version": "TLSv1_2", "tls_maximum_protocol_version": "TLSv1_3"},
            "alpn_protocols": alpn,
            "tls_certificates": [
                {"certificate_chain": {"inline_string": chain}, "private_key": {"inline_string": key.serialize_pem()}},
            ],
            "validation_context": {
                "trusted_ca": {"inline_string": self.root.pem()},
                "match_typed_subject_alt_names": [peer],
            },
        })
    }
}

#[tonic::async_trait]
impl IstioCertificateService for Authority {
    async fn create_certificate(
        &self,
        request: Request<CertificateRequest>,
    ) -> Result<Response<CertificateResponse>, Status> {
        self.state.send_modify(|state| state.requests.push(request.get_ref().clone()));
        if self.state.borrow().is_down {
            return Err(Status::unavailable("the test says so"));
        }
        let has = |name: &str, value: &str| request.metadata().get(name).is_some_and(|own| own == value);
        if !has("authorization", &format!("Bearer {TOKEN}")) || !has("clusterid", "Kubernetes") {
            return Err(Status::unauthenticated("request authenticate failure"));
        }
        let csr = CertificateSigningRequestParams::from_pem(&request.get_ref().csr).unwrap();
        let leaf = self.sign(csr.params.subject_alt_names, &csr.public_key);
        Ok(Response::new(CertificateResponse { cert_chain: vec![leaf.pem(), self.root.pem()] }))
    }
}
