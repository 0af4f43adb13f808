//! The roots that the local cluster trusts, and the processes that a rotation must not leave behind.

use std::collections::BTreeSet;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use isthmus_mesh::model::Resource;
use isthmus_runtime::trust_report::fingerprint;

use crate::{
    clients::Client,
    reconciler::Reconciler,
    trust::{Contact, Process},
};

/// Time in which a running client reconnects, in milliseconds. It tries at least every 2 s.
const RECONNECT_MS: u64 = 5_000;

impl Reconciler {
    pub(super) fn trusted_roots(&self) -> Vec<u64> {
        let Some(Resource::TrustBundles(bundles)) = self.resource("trust") else { return vec![] };
        bundles.roots.values().flatten().filter_map(|root| Some(fingerprint(&STANDARD.decode(root).ok()?))).collect()
    }

    /// Returns the sidecars and gateways that are connected, and those that may be running without a connection.
    pub(super) fn processes(&self) -> Vec<Process> {
        let (now, mut missing) = (self.now_ms(), self.registry.missing().collect::<BTreeSet<_>>());
        let may_run = |client: &&Client| {
            // Gateways and sidecars that only call do not register. On Kubernetes their successors have other names.
            let is_expected_back = client.zone.is_empty() && !self.replication.is_replicated;
            missing.remove(client.name.as_str()) || is_expected_back || client.disconnected_for(now) < RECONNECT_MS
        };
        let mut processes: Vec<_> = self.clients.iter().filter(may_run).map(process).collect();
        let silent = |name: &str, contact| Process { name: name.into(), report: None, contact };
        processes.extend(missing.into_iter().map(|name| silent(name, Contact::Disconnected)));
        processes.extend((now < RECONNECT_MS).then(|| silent("control", Contact::Starting)));
        processes
    }
}

fn process(client: &Client) -> Process {
    let is_in_sync = client.acked_version >= client.sent_version.max(1) && !client.refusals.contains_key("trust");
    let contact = match (client.connected, is_in_sync) {
        (false, _) => Contact::Disconnected,
        (true, true) => Contact::InSync,
        (true, false) => Contact::Behind,
    };
    Process { name: client.name.clone(), report: client.trust.clone(), contact }
}
