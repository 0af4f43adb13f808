//! Validates service account tokens with the API server (TokenReview, `authentication.k8s.io/v1`).
//!
//! A token is valid only for its audience, until it expires, and as long as the pod that it is bound to exists. The API
//! server checks all of this on every request. Error messages never contain the token.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec, TokenReviewStatus};
use kube::{Api, Client, api::PostParams};

/// A review is abandoned after this time; the caller may retry.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Tokens have about 1 KiB; longer texts are rejected without a request.
const MAX_TOKEN_BYTES: usize = 16 * 1024;
/// Prefix of the user names of service accounts.
const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";
const POD_NAME: &str = "authentication.kubernetes.io/pod-name";
const POD_UID: &str = "authentication.kubernetes.io/pod-uid";

/// The workload that a token belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenIdentity {
    /// Its namespace.
    pub namespace: String,
    /// Its service account.
    pub service_account: String,
    /// The pod that the token is bound to.
    pub pod: String,
    /// UID of that pod.
    pub pod_uid: String,
}

/// Reasons why a token is rejected.
#[derive(Debug, thiserror::Error)]
pub enum ReviewError {
    /// The API server did not issue it.
    #[error(
        "the API server of this cluster did not issue the token ({0}); mount a projected service account token, and \
         send it unchanged"
    )]
    InvalidToken(String),
    /// It was issued for another audience.
    #[error(
        "the token was issued for another audience than {wanted} ({message}); project it with `audience: \
             {wanted}`"
    )]
    WrongAudience {
        /// The required audience.
        wanted: String,
        /// The message of the API server.
        message: String,
    },
    /// It has expired.
    #[error("the token has expired; read its file again before each use, the kubelet renews it there")]
    Expired,
    /// Its pod or its service account was deleted.
    #[error("the pod or the service account of the token was deleted; a new pod has a new token")]
    Invalidated,
    /// It is not bound to a pod.
    #[error(
        "the token of {account} is not bound to a pod, so it does not identify a workload; use a projected \
             token of the pod"
    )]
    NotBoundToPod {
        /// The service account, as `namespace/name`.
        account: String,
    },
    /// It belongs to a user, not to a service account.
    #[error("the token belongs to {0:?}, which is not a service account; use the token of a workload")]
    NotServiceAccount(String),
    /// The API server did not respond.
    #[error("the API server does not respond, so the token cannot be checked now; try again later")]
    Unavailable(#[source] Option<kube::Error>),
    /// This process may not review tokens.
    #[error(
        "this process is not allowed to review tokens; its role needs `create` of `tokenreviews` (ClusterRole \
         system:auth-delegator)"
    )]
    Forbidden(#[source] kube::Error),
}

/// Validates a token with the API server and returns the workload that it belongs to.
///
/// # Errors
/// Fails if the token is rejected. Only [`ReviewError::Unavailable`] is worth a retry.
pub async fn review(client: &Client, token: &str, audience: &str) -> Result<TokenIdentity, ReviewError> {
    if token.len() > MAX_TOKEN_BYTES || token.is_empty() {
        return Err(ReviewError::InvalidToken(format!("it has {} bytes", token.len())));
    }
    let spec = TokenReviewSpec { token: Some(token.to_owned()), audiences: Some(vec![audience.to_owned()]) };
    let request = TokenReview { spec, ..TokenReview::default() };
    let api = Api::<TokenReview>::all(client.clone());
    let params = PostParams::default();
    let response = tokio::time::timeout(REQUEST_TIMEOUT, api.create(&params, &request)).await;
    let response = response.map_err(|_| ReviewError::Unavailable(None))?.map_err(|error| match &error {
        kube::Error::Api(status) if status.code == 403 => ReviewError::Forbidden(error),
        _ => ReviewError::Unavailable(Some(error)),
    })?;
    parse_status(response.status.unwrap_or_default(), audience)
}

fn parse_status(status: TokenReviewStatus, audience: &str) -> Result<TokenIdentity, ReviewError> {
    let message = status.error.unwrap_or_default();
    if status.authenticated != Some(true) {
        return Err(classify_error(message, audience));
    }
    // An API server without support for audiences returns none and would accept any token.
    if !status.audiences.unwrap_or_default().iter().any(|accepted| accepted == audience) {
        let message = "the API server did not confirm the audience".to_owned();
        return Err(ReviewError::WrongAudience { wanted: audience.to_owned(), message });
    }
    let user = status.user.unwrap_or_default();
    let name = user.username.unwrap_or_default();
    let Some((namespace, account)) = name.strip_prefix(SERVICE_ACCOUNT_PREFIX).and_then(|rest| rest.split_once(':'))
    else {
        return Err(ReviewError::NotServiceAccount(name));
    };
    let extra: BTreeMap<String, Vec<String>> = user.extra.unwrap_or_default();
    let first = |key: &str| extra.get(key).and_then(|all| all.first()).cloned();
    let (Some(pod), Some(pod_uid)) = (first(POD_NAME), first(POD_UID)) else {
        return Err(ReviewError::NotBoundToPod { account: format!("{namespace}/{account}") });
    };
    Ok(TokenIdentity { namespace: namespace.to_owned(), service_account: account.to_owned(), pod, pod_uid })
}

/// The API server reports reasons only as text. Unknown texts mean that it did not issue the token.
fn classify_error(message: String, audience: &str) -> ReviewError {
    match () {
        () if message.contains("token audiences") => {
            ReviewError::WrongAudience { wanted: audience.to_owned(), message }
        }
        () if message.contains("has expired") => ReviewError::Expired,
        () if message.contains("invalidated") => ReviewError::Invalidated,
        () => ReviewError::InvalidToken(message),
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use http::{Request, Response};
    use isthmus_mesh::name::TOKEN_AUDIENCE;
    use kube::client::Body;
    use serde_json::{Value, json};

    use super::*;

    fn parse(status: Value) -> Result<TokenIdentity, ReviewError> {
        parse_status(serde_json::from_value(status).unwrap(), TOKEN_AUDIENCE)
    }

    fn bound() -> Value {
        json!({
            "authenticated": true,
            "audiences": ["isthmus.dev"],
            "user": {
                "username": "system:serviceaccount:bookinfo:reviews",
                "extra": {
                    "authentication.kubernetes.io/pod-name": ["reviews-1"],
                    "authentication.kubernetes.io/pod-uid": ["c3b9a5e7-4f41-4c60-9582-284659dc8811"],
                },
            },
        })
    }

    #[test]
    fn a_valid_token_identifies_namespace_account_and_pod() {
        let reviewed = parse(bound()).unwrap();
        assert_eq!((reviewed.namespace.as_str(), reviewed.service_account.as_str()), ("bookinfo", "reviews"));
        assert_eq!(reviewed.pod, "reviews-1");
        assert_eq!(reviewed.pod_uid, "c3b9a5e7-4f41-4c60-9582-284659dc8811");
    }

    /// The messages are those of Kubernetes 1.35.
    #[test]
    fn each_reason_of_the_api_server_has_its_own_error() {
        let error = |text: &str| parse(json!({"error": text, "user": {}})).unwrap_err();
        let audience = "[invalid bearer token, token audiences [\"https://kubernetes.default.svc.cluster.local\"] is invalid \
                        for the target audiences [\"isthmus.dev\"]]";
        assert!(matches!(error(audience), ReviewError::WrongAudience { .. }));
        assert!(error(audience).to_string().contains("`audience: isthmus.dev`"));
        let expired = "[invalid bearer token, service account token has expired]";
        assert!(matches!(error(expired), ReviewError::Expired));
        let gone = "[invalid bearer token, service account token has been invalidated]";
        assert!(matches!(error(gone), ReviewError::Invalidated));
        for forged in
            ["[invalid bearer token, go-jose/go-jose: error in cryptographic primitive]", "invalid bearer token"]
        {
            assert!(matches!(error(forged), ReviewError::InvalidToken(_)), "{forged}");
        }
    }

    #[test]
    fn tokens_without_a_pod_a_workload_or_our_audience_are_rejected() {
        let mut unbound = bound();
        unbound["user"]["extra"] = json!({});
        let error = parse(unbound).unwrap_err().to_string();
        assert!(error.contains("bookinfo/reviews is not bound to a pod"), "{error}");
        let mut person = bound();
        person["user"]["username"] = "kubernetes-admin".into();
        assert!(matches!(parse(person), Err(ReviewError::NotServiceAccount(_))));
        let mut unaware = bound();
        unaware["audiences"] = Value::Null;
        assert!(matches!(parse(unaware), Err(ReviewError::WrongAudience { .. })));
    }

    #[tokio::test]
    async fn an_unavailable_api_server_does_not_invalidate_the_token() {
        let refuse = |_: Request<Body>| std::future::ready(Err::<Response<Body>, _>(io::Error::other("refused")));
        let client = Client::new(tower::service_fn(refuse), "default");
        let error = review(&client, "a.b.c", TOKEN_AUDIENCE).await.unwrap_err();
        assert!(matches!(error, ReviewError::Unavailable(_)), "{error}");
        let long = "a".repeat(MAX_TOKEN_BYTES + 1);
        let error = review(&client, &long, TOKEN_AUDIENCE).await.unwrap_err();
        assert!(matches!(error, ReviewError::InvalidToken(_)), "{error}");
    }
}
