//! The controller of the Gateway API for programs that give it a list of all objects.

use std::{collections::BTreeSet, sync::Arc};

use isthmus_runtime::drain::Drain;
use kube::Client;
use tokio::sync::watch;

use crate::{
    gateway_api::{Injector, Update, run_by_name},
    leader::LeaderStatus,
};

/// All objects of the API; `None` while they are unknown or its CRDs are not installed.
pub type Updates = Option<Arc<Vec<Update>>>;

/// Does what [`run_by_name`] does, but looks at every object of each new list.
pub async fn run(
    client: Client,
    injector: Injector,
    namespaces: Option<BTreeSet<String>>,
    mut lists: watch::Receiver<Updates>,
    leader_status: watch::Receiver<LeaderStatus>,
    drain: Drain,
) {
    let (sender, updates) = watch::channel(None);
    let named = |update: &Update| (update.object.key.document_name(update.object.kind), Arc::new(update.clone()));
    let forward = async {
        lists.mark_changed();
        while lists.changed().await.is_ok() {
            sender.send_replace(lists.borrow_and_update().as_ref().map(|list| list.iter().map(named).collect()));
        }
    };
    tokio::select! {
        () = forward => {}
        () = run_by_name(client, injector, namespaces, updates, leader_status, drain) => {}
    }
}
