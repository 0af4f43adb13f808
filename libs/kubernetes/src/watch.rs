//! Watches all kinds, one task per kind, and sends the events into one channel.
//!
//! The first event of a kind is its complete list; changes of single objects follow. While the API server does not
//! respond, requests are repeated with increasing delays, and no events are sent.

mod backoff;
mod crd;
mod extensions;
mod health;
mod list_watch;
mod namespaced;

use std::collections::BTreeSet;

use isthmus_runtime::drain::Drain;
use kube::Client;
use tokio::{sync::mpsc, task::JoinSet};

use self::health::ApiServerHealth;
pub(crate) use self::{
    backoff::WatchBackoff,
    crd::{ServedVersion, watch_schema},
    list_watch::watch_config,
};
use crate::{ApiServerConfig, Kind, cache::ObjectEvent};

/// Events that may wait; a slow receiver slows the watches down.
const QUEUE_CAPACITY: usize = 256;

/// Starts to watch every kind, until the drain. The channel closes when the tasks end.
pub fn start(
    client: &Client,
    config: &ApiServerConfig,
    tasks: &mut JoinSet<()>,
    drain: &Drain,
) -> mpsc::Receiver<ObjectEvent> {
    let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
    let health = ApiServerHealth::default();
    for kind in Kind::ALL {
        let (client, sender, drain, health) = (client.clone(), sender.clone(), drain.clone(), health.clone());
        let namespaces = config.secret_namespaces.clone().filter(|_| kind.is_credential());
        tasks.spawn(async move {
            tokio::select! {
                () = drain.draining() => {}
                () = watch(client, kind, namespaces, &sender, &health) => {}
            }
        });
    }
    receiver
}

async fn watch(
    client: Client,
    kind: Kind,
    namespaces: Option<BTreeSet<String>>,
    sender: &mpsc::Sender<ObjectEvent>,
    health: &ApiServerHealth,
) {
    match (kind.crd_name(), namespaces) {
        (None, Some(namespaces)) => namespaced::watch(client, kind, &namespaces, sender, health).await,
        (None, None) => list_watch::watch(client, kind, &kind.api_resource("v1"), true, sender, health).await,
        (Some(definition), _) if kind == Kind::TrafficExtension => {
            extensions::watch(client, &definition, sender, health).await
        }
        (Some(definition), _) => {
            crd::watch(client, kind, &definition, |version| kind.api_resource(version), sender, health).await
        }
    }
}
