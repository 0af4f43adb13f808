//! Pods enrol with service account tokens, which the API server reviews, and renew their certificates with them too.

use std::{
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use isthmus_base::{
    config::Common,
    drain::Drain,
    enrolment::{EnrolError, EnrolmentSource, PodEnrolment, enrol},
    grpc, listen,
    tls::{self, AllowedPeers, ClientAuth},
};
use isthmus_ca::{AmbientPod, Ca, ServiceAccount, Settings, TokenReviewError, TokenReviewer};
use isthmus_types::name::{ClusterName, MeshDomain, SpiffeId};
use isthmus_wire::identity::{IssueRequest, certificate_authority_client::CertificateAuthorityClient};

type Answers = Arc<Mutex<Vec<Result<ServiceAccount, TokenReviewError>>>>;

/// Returns the given answers in order, and the last one for ever. Records the tokens.
#[derive(Clone, Default)]
struct FakeReviewer {
    answers: Answers,
    reviewed_tokens: Arc<Mutex<Vec<String>>>,
}

#[tonic::async_trait]
impl TokenReviewer for FakeReviewer {
    async fn review(&self, token: &str) -> Result<ServiceAccount, TokenReviewError> {
        self.reviewed_tokens.lock().unwrap().push(token.to_owned());
        let mut answers = self.answers.lock().unwrap();
        if answers.len() > 1 { answers.remove(0) } else { answers[0].clone() }
    }

    /// Grants whatever is asked for.
    async fn review_on_behalf_of(&self, _: &str, pod: &AmbientPod) -> Result<ServiceAccount, TokenReviewError> {
        Ok(ServiceAccount { namespace: pod.namespace.clone(), name: "control".into() })
    }
}

struct Cluster {
    dir: tempfile::TempDir,
    ca: Ca,
    reviewer: FakeReviewer,
    common: Common,
    drain: Drain,
}

fn account() -> Result<ServiceAccount, TokenReviewError> {
    Ok(ServiceAccount { namespace: "shop".into(), name: "cart".into() })
}

impl Cluster {
    fn new(leaf_ttl: Duration, answers: Vec<Result<ServiceAccount, TokenReviewError>>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let cluster: ClusterName = "east".parse().unwrap();
        let mesh: MeshDomain = "mesh.test".parse().unwrap();
        let settings = Settings { leaf_ttl, ..Settings::default() };
        let ca = Ca::open_or_create(&dir.path().join("ca"), &mesh, &cluster, settings).unwrap();
        let drain = Drain::new();
        let control = SpiffeId::system(ca.trust_domain(), "control").unwrap();
        let identity = ca.local_identity(&control, drain.clone()).unwrap();
        let listener = listen::tcp("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        let reviewer = FakeReviewer { answers: Arc::new(Mutex::new(answers)), ..FakeReviewer::default() };
        let config = tls::server_config(&identity, AllowedPeers::Any, &[grpc::ALPN], ClientAuth::Optional);
        let routes = tonic::service::Routes::new(isthmus_ca::service(ca.clone(), Some(Arc::new(reviewer.clone()))));
        tokio::spawn(grpc::serve(listener, config, routes, drain.clone()));
        let common = common(dir.path(), &ca, (cluster, mesh), address.to_string());
        let root = root_pem(&ca);
        std::fs::write(dir.path().join("roots.pem"), root).unwrap();
        let cluster = Self { dir, ca, reviewer, common, drain };
        cluster.write_token("first");
        cluster
    }

    /// Replaces the token, as the kubelet does with a projected one.
    fn write_token(&self, token: &str) {
        std::fs::write(self.dir.path().join("token"), format!("{token}\n")).unwrap();
    }

    fn reviewed_tokens(&self) -> Vec<String> {
        self.reviewer.reviewed_tokens.lock().unwrap().clone()
    }
}

fn common(dir: &Path, ca: &Ca, (cluster, mesh): (ClusterName, MeshDomain), control: String) -> Common {
    let pod = PodEnrolment {
        service_account_token: dir.join("token"),
        roots: dir.join("roots.pem"),
        trust_domain: ca.trust_domain().clone(),
        control,
    };
    Common {
        mesh,
        cluster,
        locality: Default::default(),
        name: "cart-1".into(),
        address: "127.0.0.1".parse().unwrap(),
        state_dir: dir.join("state"),
        enrolment: Some(EnrolmentSource::Pod(pod)),
        admin: None,
        log: None,
    }
}

fn root_pem(ca: &Ca) -> String {
    use base64::{Engine, engine::general_purpose::STANDARD};
    let root = STANDARD.encode(&ca.roots()[0]);
    format!("-----BEGIN CERTIFICATE-----\n{root}\n-----END CERTIFICATE-----\n")
}

async fn within_a_minute<T>(what: &str, future: impl Future<Output = T>) -> T {
    let ended = tokio::time::timeout(Duration::from_secs(60), future).await;
    ended.unwrap_or_else(|_| panic!("{what} did not happen within 60 s"))
}

#[tokio::test]
async fn a_pod_gets_the_identity_of_its_service_account_once_the_review_succeeds() {
    let unavailable = Err(TokenReviewError::Unavailable("connection refused".into()));
    let cluster = Cluster::new(Duration::from_secs(3600), vec![unavailable, account()]);
    let identity = within_a_minute("an identity", enrol(&cluster.common, &cluster.drain)).await.unwrap();
    assert_eq!(identity.spiffe().to_string(), "spiffe://east.mesh.test/ns/shop/sa/cart");
    assert_eq!(cluster.reviewed_tokens(), ["first", "first"], "the review is repeated while it is unavailable");
}

#[tokio::test]
async fn a_refused_token_is_reported_with_the_reviewers_reason() {
    let cluster = Cluster::new(Duration::from_secs(3600), vec![Err(TokenReviewError::Refused("it is forged".into()))]);
    let refused = within_a_minute("the refusal", enrol(&cluster.common, &cluster.drain)).await.unwrap_err();
    assert!(matches!(&refused, EnrolError::Refused { reason, .. } if reason.contains("it is forged")), "{refused}");
}

#[tokio::test]
async fn a_leaf_is_renewed_with_the_current_token_and_not_without_one() {
    let cluster = Cluster::new(Duration::from_secs(2), vec![account()]);
    let identity = within_a_minute("an identity", enrol(&cluster.common, &cluster.drain)).await.unwrap();
    cluster.write_token("second");
    let renewed = async {
        while !cluster.reviewed_tokens().contains(&"second".to_owned()) {
            tokio::task::yield_now().await;
        }
    };
    within_a_minute("the renewal", renewed).await;
    let allowed = AllowedPeers::only(SpiffeId::system(cluster.ca.trust_domain(), "control").unwrap());
    let Some(EnrolmentSource::Pod(pod)) = &cluster.common.enrolment else { panic!("it is a pod") };
    let channel = grpc::channel_with(tls::client_config(&identity, allowed, &[grpc::ALPN]), &pod.control);
    let csr = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let csr = rcgen::CertificateParams::default().serialize_request(&csr).unwrap().der().to_vec();
    let mut client = CertificateAuthorityClient::new(channel);
    let refusal = async {
        loop {
            let request = IssueRequest { csr: csr.clone(), ..Default::default() };
            let status = client.issue(request).await.unwrap_err();
            // A certificate that lives for two seconds may expire before it is used. Then the next one is.
            if status.code() != tonic::Code::Unavailable {
                return status;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let status = within_a_minute("the refusal", refusal).await;
    assert_eq!(status.code(), tonic::Code::PermissionDenied);
    assert!(status.message().contains("no service account token"), "{}", status.message());
}

#[tokio::test]
async fn running_pods_trust_a_root_added_to_their_roots_file() {
    let cluster = Cluster::new(Duration::from_secs(2), vec![account()]);
    let identity = within_a_minute("an identity", enrol(&cluster.common, &cluster.drain)).await.unwrap();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let next = rcgen::CertificateParams::default().self_signed(&key).unwrap();
    let file = cluster.dir.path().join("roots.pem");
    let before = std::fs::read_to_string(&file).unwrap();
    let mut changes = identity.trust_changes();
    std::fs::write(&file, before + &next.pem()).unwrap();
    let learned = async {
        while !identity.trust().roots(cluster.ca.trust_domain()).contains(next.der()) {
            changes.changed().await.unwrap();
        }
    };
    within_a_minute("the new root", learned).await;
    assert_eq!(identity.trust().roots(cluster.ca.trust_domain()).len(), 2);
}

#[tokio::test]
async fn a_node_proxy_gets_the_identity_of_a_pod_but_never_one_of_the_mesh_itself() {
    let cluster = Cluster::new(Duration::from_secs(600), vec![Err(TokenReviewError::Refused("not its own".into()))]);
    let allowed = AllowedPeers::only(SpiffeId::system(cluster.ca.trust_domain(), "control").unwrap());
    let Some(EnrolmentSource::Pod(pod)) = &cluster.common.enrolment else { panic!("it is a pod") };
    let config = tls::anonymous_client_config(cluster.ca.trust_roots(), allowed, &[grpc::ALPN]);
    let mut client = CertificateAuthorityClient::new(grpc::channel_with(config, &pod.control));
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let csr = rcgen::CertificateParams::default().serialize_request(&key).unwrap().der().to_vec();
    for (namespace, refusal) in [("shop", None), ("isthmus-system", Some(tonic::Code::PermissionDenied))] {
        let on_behalf_of = Some(AmbientPod { namespace: namespace.into(), ..AmbientPod::default() });
        let request = IssueRequest { csr: csr.clone(), enrolment: "node".into(), ttl_seconds: 0, on_behalf_of };
        let response = within_a_minute("the response", client.issue(request)).await;
        assert_eq!(response.err().map(|status| status.code()), refusal, "{namespace}");
    }
}
