//! The author of operations: the name that the command claims, and the login that proves its user on Kubernetes. On hosts
//! control asks the kernel.

use std::time::Duration;

use anyhow::{Context, Result};
use http::Method;
use isthmus_access::target::ControlPlane;
use isthmus_api::dashboard::LOGIN_HEADER;
use isthmus_client::admin;
use isthmus_kubernetes::{Client, login};
use isthmus_output::stderr;
use isthmus_runtime::users;
use serde_json::Value;

/// The longest time to create a login, and for control to check it.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
const LOGOUT_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns `user@host`, without the host if it has no name.
pub fn current_user() -> String {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    let user = variable("USER").or_else(|| variable("LOGNAME"));
    #[cfg(unix)]
    let user = user.unwrap_or_else(|| users::user_name(users::current_user_id()));
    #[cfg(windows)]
    let user = user.or_else(|| variable("USERNAME")).unwrap_or_else(|| "unknown".into());
    users::host_name().map_or(user.clone(), |host| format!("{user}@{host}"))
}

/// Sends a request that changes something, with a login of its own. If the user cannot log in, control
/// decides whether it accepts the request.
pub async fn send(
    control: &ControlPlane,
    method: Method,
    path: &str,
    body: &Value,
    timeout: Duration,
) -> Result<Value> {
    let address = control.admin_address;
    let mut request = admin::json_request(method, address, path, body)?;
    let Some((client, secret)) = log_in(control).await else {
        return admin::send_to_admin(address, request, timeout).await;
    };
    request.headers_mut().insert(LOGIN_HEADER, secret.as_str().try_into()?);
    let response = admin::send_to_admin(address, request, timeout + LOGIN_TIMEOUT).await;
    let _ = tokio::time::timeout(LOGOUT_TIMEOUT, login::delete(client, &secret)).await;
    response
}

async fn log_in(control: &ControlPlane) -> Option<(&Client, String)> {
    let client = control.api_server.as_ref()?;
    let created = tokio::time::timeout(LOGIN_TIMEOUT, login::create(client)).await;
    match created.context("the API server does not respond").and_then(|secret| Ok(secret?)) {
        Ok(secret) => Some((client, secret)),
        Err(error) => {
            stderr::write_line(format!("! you are not logged in to {}: {error}", control.cluster));
            None
        }
    }
}
