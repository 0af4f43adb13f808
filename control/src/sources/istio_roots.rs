//! Passes the roots of an Istio that runs beside the mesh on to the reconciler, which sends them to the proxies. Control
//! itself never trusts them.

use std::pin::pin;

use futures_util::StreamExt;
use isthmus_kubernetes::{Client, istio_roots};
use isthmus_runtime::drain::Drain;

use crate::reconciler::{Handle, Input};

/// Follows the roots of the Istio in a namespace until the drain.
pub async fn follow(client: Client, namespace: String, reconciler: Handle, drain: Drain) {
    let mut changes = pin!(istio_roots::watch(&client, &namespace));
    while let Some(roots) = drain.unless_draining(changes.next()).await.flatten() {
        // Each replica reads them itself.
        reconciler.send_local(Input::IstioRoots(roots)).await;
    }
}
