//! Who the caller is, and what that user may do. On hosts the kernel says who owns the connection. On Kubernetes the API
//! server says whose login it is, and its RBAC decides.

mod api_server;

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::request::Parts,
    middleware::Next,
    response::Response,
};
pub use isthmus_api::dashboard::{LOGIN_HEADER, SECRET_FILE};
use isthmus_kubernetes::{
    Client,
    login::{self, UserInfo},
};
use isthmus_runtime::{
    admin::{calling_owner, calling_user},
    config::Common,
    disk,
    users::{current_user_id, user_name},
};

use self::api_server::ApiServer;
use super::{guard::header, refusal::Refusal};

/// A caller whose name is proven.
#[derive(Clone)]
pub(super) struct User(UserInfo);

impl User {
    pub(super) fn name(&self) -> String {
        self.0.username.clone().unwrap_or_default()
    }
}

/// Authenticates and authorizes.
pub(crate) enum Access {
    /// Root and the user that runs control may do everything.
    Host {
        secret_hash: Option<String>,
    },
    Kubernetes(Box<ApiServer>),
}

impl Access {
    pub(crate) fn on_host(common: &Common) -> Self {
        let secret = login::new_secret().ok().filter(|_| !common.local_address().is_loopback());
        if let Some(secret) = &secret
            && let Err(error) = disk::write_atomic(common.state_dir.join(SECRET_FILE), secret.as_bytes())
        {
            tracing::warn!(%error, "the dashboard accepts no actions from other network namespaces");
        }
        Self::Host { secret_hash: secret.map(login::hash) }
    }

    pub(crate) fn on_kubernetes(client: Client) -> Self {
        Self::Kubernetes(Box::new(ApiServer::new(client)))
    }

    /// Returns the user that sent a request.
    pub(super) async fn authenticate(&self, request: &Parts) -> Result<User, Refusal> {
        let secret_hash = match self {
            Self::Kubernetes(api_server) => {
                return api_server.authenticate(request).await.map(|login| User(login.user));
            }
            Self::Host { secret_hash } => secret_hash,
        };
        let has_secret =
            secret_hash.is_some() && header(&request.headers, LOGIN_HEADER).map(login::hash) == *secret_hash;
        let user = calling_owner(&request.extensions).or(has_secret.then(current_user_id)).ok_or_else(|| {
            Refusal::forbidden(format!("only {}, who runs this control plane, may act", user_name(current_user_id())))
                .remedy("open the page with `isthmus dashboard` as that user")
        })?;
        Ok(User(UserInfo { username: Some(user_name(user)), ..UserInfo::default() }))
    }

    /// Returns the name of the user of a request that the admin port or socket has let in. In a pod the kernel would name
    /// the container runtime, which forwards the port.
    pub(crate) async fn admin_user(&self, request: &Parts) -> Result<String, Refusal> {
        match self {
            Self::Kubernetes(_) => self.authenticate(request).await.map(|user| user.name()),
            Self::Host { .. } => calling_user(&request.extensions)
                .map(user_name)
                .ok_or_else(|| Refusal::forbidden("the request comes from another machine")),
        }
    }

    /// Checks that the user of a request that the admin port or socket has let in may do an action.
    pub(crate) async fn authorize_admin(&self, request: &Parts, action: &str) -> Result<(), Refusal> {
        match self {
            Self::Host { .. } => Ok(()),
            Self::Kubernetes(_) => self.authorize(&self.authenticate(request).await?, action).await,
        }
    }

    /// Checks that the user of a request may forward the ports of a pod of the mesh.
    pub(crate) async fn authorize_forwarding(&self, request: &Parts, pod: &str) -> Result<(), Refusal> {
        let Self::Kubernetes(api_server) = self else { return Ok(()) };
        let login = api_server.authenticate(request).await?;
        api_server.authorize_forwarding(&login.user, pod).await
    }

    /// Checks that a user may do an action, such as `drain`, now.
    pub(super) async fn authorize(&self, user: &User, action: &str) -> Result<(), Refusal> {
        match self {
            Self::Host { .. } => Ok(()),
            Self::Kubernetes(api_server) => api_server.authorize(&user.0, action).await,
        }
    }
}

/// Lets only those pass who may see the dashboard.
pub(super) async fn require_viewer(
    State(access): State<Arc<Access>>,
    request: Request,
    next: Next,
) -> Result<Response, Refusal> {
    let (head, body) = request.into_parts();
    match &*access {
        Access::Kubernetes(api_server) => api_server.authenticate(&head).await?.may_view?,
        Access::Host { .. } => drop(access.authenticate(&head).await?),
    }
    Ok(next.run(Request::from_parts(head, body)).await)
}
