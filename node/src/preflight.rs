//! Tries all kinds of rules in an empty network namespace. The version of a kernel does not say which modules it has, and
//! without this trial the first pod of the mesh would find out by hanging.

use std::net::Ipv4Addr;

use axum::{Json, Router, routing::get};
use isthmus_capture::{
    Settings,
    ambient::{self, ListenerPorts, Rules},
    probes,
};
use isthmus_mesh::ports;
use rustix::thread::UnshareFlags;
use serde_json::json;

use crate::namespace::{CaptureError, Namespaces};

/// The trial of one agent.
#[derive(Clone, Debug)]
pub(crate) struct Preflight {
    pub(crate) namespaces: Namespaces,
    pub(crate) is_ambient: bool,
}

impl Preflight {
    /// Logs a failure. The agent goes on, because it may still serve sidecars, and a module can be loaded later.
    pub(crate) async fn log(self) {
        if let Some(cause) = self.failure().await {
            tracing::error!(
                cause,
                "this node refuses the rules of traffic capture, so pods that need them will not start"
            );
        }
    }

    /// Returns the route for `isthmus check`. Each request tries anew, so it shows whether a remedy has helped.
    pub(crate) fn routes(self) -> Router {
        let answer = move || async move { Json(json!({ "error": self.failure().await })) };
        Router::new().route("/preflight", get(answer))
    }

    async fn failure(&self) -> Option<String> {
        let is_ambient = self.is_ambient;
        self.namespaces.run(move |_| try_rules(is_ambient)).await.err().map(|error| error.to_string())
    }
}

/// The namespace ends with the calling thread.
#[expect(deprecated, reason = "unshare is unsound only with the flag FILES")]
fn try_rules(is_ambient: bool) -> Result<(), CaptureError> {
    rustix::thread::unshare(UnshareFlags::NEWNET).map_err(|error| CaptureError::Enter(error.into()))?;
    isthmus_capture::ensure(&Settings::default())?;
    if is_ambient {
        let outbound = Some(ListenerPorts { outbound: ports::OUTBOUND, dns: ports::DNS });
        ambient::ensure(&Rules { outbound, inbound: true, ..Rules::default() })?;
        probes::apply(&[(Ipv4Addr::LOCALHOST, ports::HEALTH).into()].into(), 0)?;
    }
    Ok(())
}
