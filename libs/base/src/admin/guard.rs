//! What the admin port refuses: web pages, and commands of other users.

use std::{path::PathBuf, sync::Arc};

use axum::{
    Json,
    extract::{Request, State},
    http::{Extensions, Method, StatusCode, header},
    middleware::Next,
    response::{IntoResponse, Response},
};

use crate::{host_header::foreign_host, http1::Connection, socket_owner::SocketOwners, users::current_user_id};

/// Refuses requests of web pages. A page reaches this port if its own host name resolves to a loopback address (DNS
/// rebinding), and then sends that name. Programs send an address or `localhost`.
pub(super) async fn refuse_web_pages(request: Request, next: Next) -> Response {
    let is_command = request.method() != Method::GET && request.method() != Method::HEAD;
    match foreign_host(request.uri(), request.headers()) {
        Some(host) => refusal(
            &format!("the Host of this request is {host}, and the admin port answers to addresses and localhost only"),
            "use the address, such as http://127.0.0.1:15000",
            None,
        ),
        None if is_command && request.headers().contains_key(header::ORIGIN) => {
            refusal("a web page has sent this command", "use `isthmus` or curl", None)
        }
        None => next.run(request).await,
    }
}

/// Why the admin port accepts no commands.
#[derive(Clone, Debug)]
pub(super) enum NoCommands {
    /// They are accepted on the admin socket.
    UseSocket(PathBuf),
    /// The admin socket could not be created.
    NoSocket(String),
}

/// Returns true if the request comes from a process of root or of the user that runs this process. Commands of releases
/// before the admin socket use this port.
fn is_from_owner(request: &Request) -> bool {
    calling_owner(request.extensions()).is_some()
}

/// Returns the user that sent a request, if that is root or the user that runs this process.
#[must_use]
pub fn calling_owner(request: &Extensions) -> Option<u32> {
    calling_user(request).filter(|user| *user == 0 || *user == current_user_id())
}

/// Returns the user that sent a request, as the kernel names it. `None` for another machine or network namespace.
#[must_use]
pub fn calling_user(request: &Extensions) -> Option<u32> {
    match *request.get::<Connection>()? {
        Connection::Tcp { from, to } => SocketOwners::default().find(from, to).ok()?,
        Connection::Unix { user } => Some(user),
    }
}

/// Refuses requests of other users that change something.
pub(super) async fn refuse_changes(State(reason): State<Arc<NoCommands>>, request: Request, next: Next) -> Response {
    if request.method() == Method::GET || request.method() == Method::HEAD {
        return next.run(request).await;
    }
    refuse_command(State(reason), request, next).await
}

/// Refuses any request of other users.
pub(super) async fn refuse_command(State(reason): State<Arc<NoCommands>>, request: Request, next: Next) -> Response {
    if is_from_owner(&request) {
        return next.run(request).await;
    }
    let method = request.method();
    let path = request.uri().path();
    match &*reason {
        NoCommands::UseSocket(socket) => refusal(
            &format!(
                "this port accepts no commands such as {method} {path} from your user, because every user of the machine \
                 reaches it"
            ),
            &format!(
                "send it to the Unix socket {0} as the user that runs this process, as `isthmus` of this release and \
                 `curl --unix-socket {0}` do; or accept commands here with `admin: {{commands: tcp}}` in the section common \
                 of its configuration",
                socket.display()
            ),
            Some(socket),
        ),
        NoCommands::NoSocket(error) => refusal(
            &format!("this process accepts no commands such as {method} {path}: it has no admin socket ({error})"),
            "remove the cause and restart it",
            None,
        ),
    }
}

fn refusal(error: &str, remedy: &str, socket: Option<&PathBuf>) -> Response {
    let mut body = serde_json::json!({ "error": error, "remedy": remedy });
    if let (Some(socket), Some(fields)) = (socket, body.as_object_mut()) {
        fields.insert("admin_socket".into(), socket.display().to_string().into());
    }
    (StatusCode::FORBIDDEN, Json(body)).into_response()
}
