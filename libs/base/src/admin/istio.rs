//! The local endpoints of Istio's proxy, with which scripts and the wrappers of Jobs wait for a proxy and end it.
//!
//! Istio's agent has `/healthz/ready` and `/quitquitquit` on port 15020. Its Envoy has `/ready`, `/server_info` and
//! `/quitquitquit` on port 15000.

use axum::{
    Json, Router,
    extract::Request,
    http::StatusCode,
    middleware,
    routing::{get, post},
};
use serde_json::json;

use super::guard::{calling_owner, refuse_web_pages};
use crate::{drain::Drain, http1::Connection, readiness::Readiness};

/// Envoy's name for the state of a proxy that serves.
const LIVE: &str = "LIVE";

/// What a request to quit does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quit {
    /// Nothing. The kubelet ends a sidecar after the last container of its pod, and restarts one that ends earlier.
    Ignore,
    /// The process drains and ends.
    Drain,
}

/// The endpoints of one proxy.
#[derive(Clone)]
pub(super) struct Endpoints {
    pub(super) quit: Quit,
    pub(super) readiness: Readiness,
    pub(super) drain: Drain,
}

impl Endpoints {
    /// Returns the routes of the admin port, whose own guards decide who may end the process.
    pub(super) fn admin_routes(&self) -> Router {
        let this = self.clone();
        let ready = get(move || {
            let state = this.state();
            let status = if state == LIVE { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
            std::future::ready((status, format!("{state}\n")))
        });
        let this = self.clone();
        let server_info = get(move || {
            std::future::ready(Json(json!({ "version": env!("CARGO_PKG_VERSION"), "state": this.state() })))
        });
        let this = self.clone();
        let quit = post(move || std::future::ready(this.quit()));
        Router::new().route("/ready", ready).route("/server_info", server_info).route("/quitquitquit", quit)
    }

    /// Returns `/quitquitquit` for the metrics port, which other machines reach.
    pub(super) fn agent_routes(&self) -> Router {
        let this = self.clone();
        let quit = post(move |request: Request| {
            std::future::ready(match this.refusal(&request) {
                None => (StatusCode::OK, this.quit()),
                Some(reason) => (StatusCode::FORBIDDEN, reason),
            })
        });
        // The guard is for this route alone, because scrapers may call the port by a name.
        Router::new().route("/quitquitquit", quit.layer(middleware::from_fn(refuse_web_pages)))
    }

    /// Returns the state by Envoy's names.
    fn state(&self) -> &'static str {
        if self.drain.is_draining() {
            "DRAINING"
        } else if self.readiness.is_ready() {
            LIVE
        } else {
            "PRE_INITIALIZING"
        }
    }

    fn quit(&self) -> &'static str {
        if self.quit == Quit::Drain {
            self.drain.trigger().drain("requested by POST /quitquitquit");
        }
        "OK\n"
    }

    /// Says why a request on the metrics port may not end the process.
    fn refusal(&self, request: &Request) -> Option<&'static str> {
        let connection = request.extensions().get::<Connection>();
        if !matches!(connection, Some(Connection::Tcp { to, .. }) if to.ip().is_loopback()) {
            return Some("a request to quit is accepted only on loopback; send it to localhost\n");
        }
        let is_allowed = self.quit == Quit::Ignore || calling_owner(request.extensions()).is_some();
        (!is_allowed).then_some("only root and the user that runs this process may end it on this port\n")
    }
}
