//! Serves the dashboard on port 15070: over HTTP to this machine, and on Kubernetes also over HTTPS to those who log in.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`guard`] | refuses the requests of other sites, and sets the content security policy |
//! | [`access`] | who the caller is, and what that user may do |
//! | `assets`, `encoding` | the page, which is built into the program; compression |
//! | `views`, `stream` | the answers to GET, and their changes as server-sent events |
//! | `actions`, `operations`, `trace` | the routes that act, and what they do |
//! | `preview` | the forecast for an operation, which may refuse a drill |
//! | `calls` | carries out an action in the replica or cluster that can |
//! | [`refusal`] | errors |

pub mod access;
mod actions;
mod assets;
mod calls;
mod encoding;
mod operations;
mod preview;
mod stream;
mod trace;
mod views;

use std::{net::SocketAddr, sync::Arc};

use axum::{
    Router,
    http::StatusCode,
    middleware::{from_fn, from_fn_with_state, map_response},
    routing::get,
};
pub use isthmus_api::dashboard::{RELAYED_PAGE_TYPE, guard, refusal};
use isthmus_mesh::{family, ports};
use isthmus_runtime::{admin::Certificates, drain::Drain, http1, listen};
use tokio::{net::TcpListener, task::JoinSet};

use self::{access::Access, actions::Actions, calls::Calls, refusal::Refusal};
use crate::{
    ca::Authority, config::Config, error::Error, federation::exchange::Exchange, observe::Observer, reconciler::Handle,
    tasks::SpawnBoxed, webhook,
};

const API: &str = "/api/v1";

/// What the dashboard shows and acts on.
pub struct Dashboard {
    /// Answers questions about the mesh.
    pub observer: Observer,
    /// Starts operations.
    pub reconciler: Handle,
    /// Reaches the federation member and other control planes.
    pub exchange: Exchange,
    /// Decides who may do what.
    pub(crate) access: Arc<Access>,
}

impl Dashboard {
    /// Serves until the drain closes. Returns the routes that only read, for the admin port.
    ///
    /// # Errors
    /// Fails if the CA issues no certificate.
    pub fn start(
        self,
        config: &Config,
        (authority, certificates): (&Authority, &Certificates),
        (tasks, drain): (&mut JoinSet<()>, &Drain),
    ) -> Result<Router, Error> {
        let Self { observer, reconciler, exchange, access } = self;
        let (common, is_in_pod) = (&config.common, config.kubernetes.is_some());
        let calls =
            Calls { cluster: common.cluster.clone(), reconciler, exchange, rehearsal: observer.rehearsal.clone() };
        tasks.spawn_boxed(calls.clone().serve(drain.clone()));
        let views = views::routes(observer.clone());
        let api = views
            .clone()
            .merge(stream::routes(observer.clone(), drain.clone()))
            .merge(Actions { access: Arc::clone(&access), calls, observer }.routes())
            .fallback(async || Refusal::new(StatusCode::NOT_FOUND, "the API has no such route"));
        // Port forwarding leads to 127.0.0.1 of a pod.
        let local = if is_in_pod { family::LOCALHOST } else { common.local_address() };
        if let Some(listener) = bind(SocketAddr::new(local, ports::DASHBOARD)) {
            tasks.spawn_boxed(http1::serve(
                listener,
                site(api.clone()).layer(from_fn(guard::refuse_host_names)),
                drain.clone(),
            ));
        }
        if is_in_pod
            && config.dashboard.https
            && let Some(listener) = bind(SocketAddr::new(common.address, ports::DASHBOARD))
        {
            let certificate = authority.webhook_certificate()?;
            let site = site(api.layer(from_fn_with_state(access, access::require_viewer)));
            tasks.spawn_boxed(webhook::server::serve(listener, certificate.server_config(), site, drain.clone()));
            tasks.spawn_boxed(certificate.clone().run_renewal(drain.clone()));
            certificates.add("dashboard", move || certificate.validity());
        }
        Ok(Router::new().nest(API, views))
    }
}

/// The mesh works without the dashboard, so a port in use does not stop control.
fn bind(address: SocketAddr) -> Option<TcpListener> {
    listen::tcp(address)
        .inspect_err(|error| tracing::error!(%error, "the dashboard is not served; free its port and restart control"))
        .ok()
}

fn site(api: Router) -> Router {
    Router::new()
        .nest(API, api.layer(from_fn(encoding::compress_json)))
        .fallback_service(get(assets::serve))
        .layer(from_fn(guard::refuse_other_sites))
        .layer(map_response(guard::add_policy))
}
