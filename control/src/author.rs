//! The author of an operation that arrives at the admin port or socket. It begins with the user whom the kernel or the
//! API server names. What the request says of itself is only ever added as unverified.

use std::sync::Arc;

use axum::http::request::Parts;
use isthmus_kubernetes::Client;
use isthmus_runtime::users::host_name;

use crate::{
    api::LOGIN_REQUIRED,
    config::Config,
    dashboard::{access::Access, refusal::Refusal},
};

/// Stands for the user if nothing proves one.
const UNKNOWN_USER: &str = "unknown";
/// The most characters of a claimed name that are recorded.
const MAX_CLAIM: usize = 128;

/// Finds the authors of requests.
#[derive(Clone)]
pub(crate) struct Authors {
    pub(crate) access: Arc<Access>,
    /// If true, a request whose user is not proven is refused.
    require_login: bool,
}

impl Authors {
    pub(crate) fn new(config: &Config, api_server: Option<Client>) -> Self {
        let access = Arc::new(api_server.map_or_else(|| Access::on_host(&config.common), Access::on_kubernetes));
        Self { access, require_login: config.kubernetes.as_ref().is_some_and(|settings| settings.require_login) }
    }

    /// Returns the author to record for a request that names `claimed`.
    pub(crate) async fn of(&self, request: &Parts, claimed: &str) -> Result<String, Refusal> {
        match self.access.admin_user(request).await {
            Ok(user) => Ok(describe(&user, claimed, host_name().as_deref())),
            Err(refusal) if self.require_login => {
                Err(Refusal::forbidden(format!("{LOGIN_REQUIRED}: {}", refusal.body.error)).remedy(
                    "use a current `isthmus` with --context, as a user who may create certificatesigningrequests",
                ))
            }
            Err(refusal) => {
                tracing::warn!(reason = refusal.body.error, "the author of an operation is not proven");
                Ok(describe(UNKNOWN_USER, claimed, None))
            }
        }
    }
}

/// Commands claim `user@host`, which is kept as it is if both parts are true.
fn describe(user: &str, claimed: &str, host: Option<&str>) -> String {
    if claimed.is_empty() || claimed == user {
        user.to_owned()
    } else if host.is_some_and(|host| claimed == format!("{user}@{host}")) {
        claimed.to_owned()
    } else {
        format!("{user} (unverified: {claimed:.MAX_CLAIM$})")
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use axum::{Json, Router, http::Request};
    use isthmus_kubernetes::ApiServerConfig;
    use isthmus_runtime::{drain::Drain, http1, listen};
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_claim_never_takes_the_place_of_the_user() {
        let author = |claimed| describe("ann", claimed, Some("laptop"));
        assert_eq!([author(""), author("ann"), author("ann@laptop")], ["ann", "ann", "ann@laptop"]);
        assert_eq!(author("bob@laptop"), "ann (unverified: bob@laptop)");
        assert_eq!(author("ann@bank.example"), "ann (unverified: ann@bank.example)");
    }

    /// Starts an API server that knows the token `good`, which is that of ann. She may not rotate roots, nor use the
    /// pod `closed`.
    pub(crate) async fn api_server(drain: &Drain) -> Access {
        let review = async |Json(mut review): Json<Value>| {
            let is_known = review["spec"]["token"] == "good";
            let wanted = &review["spec"]["resourceAttributes"];
            let is_allowed = wanted["subresource"] != "rotate" && wanted["name"] != "closed";
            review["status"] =
                json!({ "authenticated": is_known, "user": { "username": "ann" }, "allowed": is_allowed });
            Json(review)
        };
        let listener = listen::tcp(([127, 0, 0, 1], 0).into()).unwrap();
        let kubeconfig = json!({
            "current-context": "a", "contexts": [{ "name": "a", "context": { "cluster": "a" } }],
            "clusters": [{ "name": "a", "cluster": { "server": format!("http://{}", listener.local_addr().unwrap()) } }],
        });
        tokio::spawn(http1::serve(listener, Router::new().fallback(review), drain.clone()));
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, kubeconfig.to_string()).unwrap();
        let config = ApiServerConfig { kubeconfig: Some(file.path().into()), ..ApiServerConfig::default() };
        Access::on_kubernetes(config.client().await.unwrap())
    }

    #[tokio::test]
    async fn on_kubernetes_only_the_api_server_names_the_user() {
        let drain = Drain::new();
        let access = Arc::new(api_server(&drain).await);
        let author = async |require_login, authorization: &str| {
            let (request, ()) =
                Request::post("/").header("authorization", authorization).body(()).unwrap().into_parts();
            let authors = Authors { access: Arc::clone(&access), require_login };
            authors.of(&request, "bob").await.map_err(|refusal| refusal.body.error)
        };
        assert_eq!(author(true, "Bearer good").await.unwrap(), "ann (unverified: bob)");
        for unproven in ["", "Bearer bad"] {
            assert_eq!(author(false, unproven).await.unwrap(), "unknown (unverified: bob)");
            assert!(author(true, unproven).await.unwrap_err().starts_with(LOGIN_REQUIRED));
        }
    }

    #[tokio::test]
    async fn on_kubernetes_an_authorized_action_needs_a_login_and_its_permission() {
        let drain = Drain::new();
        let access = api_server(&drain).await;
        let authorize = async |authorization: &str, action| {
            let (request, ()) =
                Request::post("/").header("authorization", authorization).body(()).unwrap().into_parts();
            access.authorize_admin(&request, action).await.map_err(|refusal| refusal.body.error)
        };
        assert_eq!(authorize("Bearer good", "drain").await, Ok(()));
        assert!(authorize("", "drain").await.is_err());
        assert!(
            authorize("Bearer good", "rotate").await.unwrap_err().starts_with("ann may not create dashboard/rotate")
        );
    }
}
