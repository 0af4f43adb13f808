//! Proves to control who a user of the API server is, and asks what that user may do.
//!
//! A client certificate cannot be passed on like a token. So the user creates a CertificateSigningRequest, into which the
//! API server writes the name and the groups of its creator, unchangeably. The name of the object has the hash of a
//! secret, and control takes whoever presents the secret for that creator. No signer handles the request, and Kubernetes
//! deletes it after a day.

use std::{fmt::Write, time::Duration};

use aws_lc_rs::{digest, rand};
use isthmus_runtime::wall_clock::{millis, unix_ms};
pub use k8s_openapi::api::authentication::v1::UserInfo;
use k8s_openapi::{
    ByteString,
    api::{
        authentication::v1::{TokenReview, TokenReviewSpec},
        authorization::v1::ResourceAttributes,
        certificates::v1::{CertificateSigningRequest, CertificateSigningRequestSpec},
    },
};
use kube::{
    Api, Client,
    api::{DeleteParams, ObjectMeta, PostParams},
};

use crate::access_review;

/// A login is accepted for this long after its creation.
const LIFETIME: Duration = Duration::from_secs(3600);
const SIGNER: &str = "isthmus.dev/dashboard-login";

/// The reason why a login cannot be made or checked.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    /// The system has no randomness.
    #[error("no key can be generated")]
    Random,
    /// The API server refuses the request or does not respond.
    #[error(transparent)]
    ApiServer(#[from] kube::Error),
}

/// Returns a random secret.
///
/// # Errors
/// [`LoginError::Random`].
pub fn new_secret() -> Result<String, LoginError> {
    let mut bytes = [0; 32];
    rand::fill(&mut bytes).map_err(|_| LoginError::Random)?;
    Ok(hex(&bytes))
}

/// Returns the SHA-256 of a text in hexadecimal.
#[must_use]
pub fn hash(text: impl AsRef<[u8]>) -> String {
    hex(digest::digest(&digest::SHA256, text.as_ref()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

fn object_name(secret: &str) -> String {
    format!("isthmus-login-{}", hash(secret))
}

fn logins(client: &Client) -> Api<CertificateSigningRequest> {
    Api::all(client.clone())
}

/// Creates a login for the user of the client, and returns its secret.
///
/// # Errors
/// [`LoginError`].
pub async fn create(client: &Client) -> Result<String, LoginError> {
    let secret = new_secret()?;
    // The API server wants a valid request. Its key is dropped.
    let pem = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .and_then(|key| rcgen::CertificateParams::default().serialize_request(&key)?.pem());
    let spec = CertificateSigningRequestSpec {
        request: ByteString(pem.map_err(|_| LoginError::Random)?.into_bytes()),
        signer_name: SIGNER.into(),
        usages: Some(vec!["digital signature".into()]),
        ..CertificateSigningRequestSpec::default()
    };
    let metadata = ObjectMeta { name: Some(object_name(&secret)), ..ObjectMeta::default() };
    logins(client).create(&PostParams::default(), &CertificateSigningRequest { metadata, spec, status: None }).await?;
    Ok(secret)
}

/// Deletes a login, if the user may.
pub async fn delete(client: &Client, secret: &str) {
    let _ = logins(client).delete(&object_name(secret), &DeleteParams::default()).await;
}

/// Returns the user that created a login; `None` if there is no such login, or if it has expired.
///
/// # Errors
/// [`LoginError::ApiServer`].
pub async fn user_of_secret(client: &Client, secret: &str) -> Result<Option<UserInfo>, LoginError> {
    Ok(logins(client).get_opt(&object_name(secret)).await?.and_then(|login| creator(login, unix_ms())))
}

fn creator(login: CertificateSigningRequest, now_ms: u64) -> Option<UserInfo> {
    let created_ms = u64::try_from(login.metadata.creation_timestamp?.0.as_millisecond()).ok()?;
    let CertificateSigningRequestSpec { signer_name, username, uid, groups, extra, .. } = login.spec;
    let is_valid = signer_name == SIGNER && now_ms.abs_diff(created_ms) < millis(LIFETIME);
    is_valid.then_some(UserInfo { username, uid, groups, extra })
}

/// Returns the user of a bearer token; `None` if the API server does not accept it.
///
/// # Errors
/// [`LoginError::ApiServer`].
pub async fn user_of_token(client: &Client, token: &str) -> Result<Option<UserInfo>, LoginError> {
    let review =
        TokenReview { spec: TokenReviewSpec { token: Some(token.into()), audiences: None }, ..TokenReview::default() };
    let status = Api::all(client.clone()).create(&PostParams::default(), &review).await?.status.unwrap_or_default();
    Ok(status.user.filter(|_| status.authenticated == Some(true)))
}

/// Returns true if a user may use `verb` on a resource of the group `isthmus.dev`, such as `dashboard/drain`, in the whole
/// cluster.
///
/// # Errors
/// [`LoginError::ApiServer`].
pub async fn is_allowed(client: &Client, user: &UserInfo, verb: &str, resource: &str) -> Result<bool, LoginError> {
    let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
    let [group, verb, resource, subresource] =
        ["isthmus.dev", verb, resource, subresource].map(|text| Some(text.into()));
    let request = ResourceAttributes { group, verb, resource, subresource, ..ResourceAttributes::default() };
    Ok(access_review::is_allowed(client.clone(), user.clone(), request).await? == Some(true))
}

/// Returns true if a user may forward the ports of a pod.
///
/// # Errors
/// [`LoginError::ApiServer`].
pub async fn may_forward_ports(
    client: &Client,
    user: &UserInfo,
    namespace: &str,
    pod: &str,
) -> Result<bool, LoginError> {
    let request = ResourceAttributes {
        verb: Some("create".into()),
        resource: Some("pods".into()),
        subresource: Some("portforward".into()),
        namespace: Some(namespace.into()),
        name: Some(pod.into()),
        ..ResourceAttributes::default()
    };
    Ok(access_review::is_allowed(client.clone(), user.clone(), request).await? == Some(true))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_login_counts_for_an_hour_and_other_requests_never() {
        let name = |signer: &str, minutes: u64| {
            let login = json!({
                "metadata": { "creationTimestamp": "1970-01-01T00:00:00Z" },
                "spec": { "request": "", "signerName": signer, "username": "ana" },
            });
            creator(serde_json::from_value(login).unwrap(), minutes * 60_000)?.username
        };
        assert_eq!(name(SIGNER, 59).unwrap(), "ana");
        assert_eq!(name(SIGNER, 60), None);
        assert_eq!(name("kubernetes.io/kubelet-serving", 1), None);
    }
}
