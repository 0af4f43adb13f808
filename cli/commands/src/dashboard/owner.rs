//! Tells the browser of the user who runs `isthmus dashboard` from the other users of the machine.

use axum::{
    extract::{Request, State},
    middleware::Next,
    response::{IntoResponse, Redirect, Response},
};
use http::header::{COOKIE, SET_COOKIE};
use isthmus_api::dashboard::refusal::Refusal;
use isthmus_kubernetes::login::{hash, new_secret};

/// How a request proves that it comes from the user.
#[derive(Clone)]
pub(super) enum Proof {
    /// The kernel names the user of the connection. Only Linux does.
    SocketOwner,
    /// The printed address has a secret, which the browser then keeps as a cookie.
    Secret { secret: String, port: u16 },
}

impl Proof {
    pub(super) fn of_this_system(port: u16) -> anyhow::Result<Self> {
        Ok(if cfg!(target_os = "linux") { Self::SocketOwner } else { Self::Secret { secret: new_secret()?, port } })
    }

    /// Returns the path that the browser opens first.
    pub(super) fn entry_path(&self) -> String {
        match self {
            Self::SocketOwner => "/".into(),
            Self::Secret { secret, .. } => format!("/enter/{secret}"),
        }
    }

    /// Returns the response to a request that must not be passed on.
    fn intercept(&self, request: &Request) -> Option<Response> {
        let Self::Secret { secret, port } = self else {
            #[cfg(target_os = "linux")]
            if isthmus_base::admin::calling_owner(request.extensions()).is_some() {
                return None;
            }
            let refusal = Refusal::forbidden("another user runs this dashboard");
            return Some(refusal.remedy("run `isthmus dashboard` yourself").into_response());
        };
        // All ports of a host share their cookies, and a user may run a dashboard for each of several meshes.
        let cookie = format!("isthmus-{port}={secret}");
        // Hashes are compared, so that the time of a comparison says nothing about the secret.
        if hash(request.uri().path()) == hash(self.entry_path()) {
            let headers = [(SET_COOKIE, format!("{cookie}; Path=/; HttpOnly; SameSite=Strict"))];
            return Some((headers, Redirect::to("/")).into_response());
        }
        let lines = request.headers().get_all(COOKIE);
        let mut cookies = lines.iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        if cookies.any(|sent| hash(sent.trim_ascii()) == hash(&cookie)) {
            return None;
        }
        let refusal = Refusal::forbidden("this browser lacks the secret of the dashboard");
        Some(refusal.remedy("open the whole address that `isthmus dashboard` has printed").into_response())
    }
}

pub(super) async fn refuse_other_users(State(proof): State<Proof>, request: Request, next: Next) -> Response {
    if let Some(response) = proof.intercept(&request) {
        return response;
    }
    next.run(request).await
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn request(path: &str, cookies: &str) -> Request {
        http::Request::get(path).header(COOKIE, cookies).body(Body::empty()).unwrap()
    }

    #[test]
    fn only_a_browser_that_has_opened_the_printed_address_passes() {
        let proof = Proof::Secret { secret: "abc".into(), port: 80 };
        let entered = proof.intercept(&request(&proof.entry_path(), "")).unwrap();
        assert_eq!(entered.headers()["location"], "/");
        let (cookie, _) = entered.headers()[SET_COOKIE].to_str().unwrap().split_once(';').unwrap();
        assert!(proof.intercept(&request("/api/v1/mesh", &format!("other=1; {cookie}"))).is_none());
        for (path, cookies) in [("/", ""), ("/enter/ab", ""), ("/", "isthmus-80=ab"), ("/", "isthmus-81=abc")] {
            assert_eq!(proof.intercept(&request(path, cookies)).unwrap().status(), 403, "{path} {cookies}");
        }
    }

    #[test]
    fn a_connection_without_a_known_owner_is_refused() {
        assert_eq!(Proof::SocketOwner.intercept(&request("/", "")).unwrap().status(), 403);
    }
}
