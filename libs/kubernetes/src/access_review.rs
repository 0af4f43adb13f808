//! Asks the API server what RBAC allows a user.

use k8s_openapi::api::{
    authentication::v1::UserInfo,
    authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec},
};
use kube::{Api, Client, api::PostParams};

/// Returns whether the user may make such a request. `None`: the answer has no status.
pub(crate) async fn is_allowed(
    client: Client,
    user: UserInfo,
    request: ResourceAttributes,
) -> Result<Option<bool>, kube::Error> {
    let (UserInfo { username: user, uid, groups, extra }, resource_attributes) = (user, Some(request));
    let spec = SubjectAccessReviewSpec { user, uid, groups, extra, resource_attributes, non_resource_attributes: None };
    let review = SubjectAccessReview { spec, ..SubjectAccessReview::default() };
    Ok(Api::all(client).create(&PostParams::default(), &review).await?.status.map(|status| status.allowed))
}
