//! Token reviews of a real API server: `ISTHMUS_KUBECONFIG=… cargo test -p isthmus-kubernetes --test it tokens:: --
//! --ignored`.

use std::{io::Write as _, process::Stdio};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use isthmus_kubernetes::{
    ApiServerConfig, Client,
    token_review::{ReviewError, TokenIdentity, review},
};
use isthmus_mesh::name::TOKEN_AUDIENCE;

const OBJECTS: &str = "
apiVersion: v1
kind: Namespace
metadata: {name: isthmus-test-tokens}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: reviews, namespace: isthmus-test-tokens}
---
apiVersion: v1
kind: Pod
metadata: {name: reviews-1, namespace: isthmus-test-tokens}
spec:
  serviceAccountName: reviews
  terminationGracePeriodSeconds: 0
  containers: [{name: app, image: none.example/none, imagePullPolicy: Never}]
";

fn kubectl(arguments: &str, input: &str) -> String {
    let kubeconfig = std::env::var_os("ISTHMUS_KUBECONFIG").expect("ISTHMUS_KUBECONFIG names a cluster for tests");
    let mut command = std::process::Command::new(std::env::var("KUBECTL").unwrap_or_else(|_| "kubectl".into()));
    command.arg("--kubeconfig").arg(kubeconfig).args(arguments.split_whitespace());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "kubectl {arguments}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn token(options: &str) -> String {
    kubectl(&format!("-n isthmus-test-tokens create token reviews {options}"), "")
}

struct NamespaceGuard;

impl Drop for NamespaceGuard {
    fn drop(&mut self) {
        kubectl("delete namespace isthmus-test-tokens --wait=false", "");
    }
}

#[tokio::test]
#[ignore = "needs a Kubernetes cluster; use .ci/long"]
async fn valid_tokens_are_identified_and_invalid_ones_rejected_with_the_reason() {
    kubectl("delete namespace isthmus-test-tokens --ignore-not-found --wait", "");
    kubectl("apply -f -", OBJECTS);
    let _guard = NamespaceGuard;
    let kubeconfig = std::env::var_os("ISTHMUS_KUBECONFIG").map(Into::into);
    let client: Client = ApiServerConfig { kubeconfig, ..ApiServerConfig::default() }.client().await.unwrap();
    let pod_options = "--bound-object-kind Pod --bound-object-name reviews-1";
    let valid = token(&format!("--audience {TOKEN_AUDIENCE} {pod_options}"));
    let TokenIdentity { namespace, service_account, pod, pod_uid } =
        review(&client, &valid, TOKEN_AUDIENCE).await.unwrap();
    assert_eq!((namespace.as_str(), service_account.as_str()), ("isthmus-test-tokens", "reviews"));
    let uid = kubectl("-n isthmus-test-tokens get pod reviews-1 -o jsonpath={.metadata.uid}", "");
    assert_eq!((pod.as_str(), pod_uid), ("reviews-1", uid));

    let review_error = async |token: &str| review(&client, token, TOKEN_AUDIENCE).await.unwrap_err();
    let (rest, signature) = valid.rsplit_once('.').unwrap();
    // Forged tokens: a changed signature, a changed account, no signature, and no token at all.
    let (header, claims) = rest.split_once('.').unwrap();
    let claims_text = String::from_utf8(URL_SAFE_NO_PAD.decode(claims).unwrap()).unwrap();
    let other_claims = URL_SAFE_NO_PAD.encode(claims_text.replace("reviews", "default"));
    let unsigned_header = URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#);
    for forged in [
        format!("{rest}.{}", signature.chars().rev().collect::<String>()),
        format!("{header}.{other_claims}.{signature}"),
        format!("{unsigned_header}.{claims}."),
        "hello".to_owned(),
    ] {
        assert!(matches!(review_error(&forged).await, ReviewError::InvalidToken(_)), "{forged}");
    }
    assert!(matches!(review_error(&token(pod_options)).await, ReviewError::WrongAudience { .. }));
    assert!(matches!(
        review_error(&token(&format!("--audience {TOKEN_AUDIENCE}"))).await,
        ReviewError::NotBoundToPod { .. }
    ));
    kubectl("-n isthmus-test-tokens delete pod reviews-1 --wait", "");
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(90);
    // The API server caches reviews for a moment.
    while review(&client, &valid, TOKEN_AUDIENCE).await.is_ok() {
        assert!(tokio::time::Instant::now() < deadline, "the token is valid after its pod was deleted");
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    }
    assert!(matches!(review_error(&valid).await, ReviewError::Invalidated));
}
