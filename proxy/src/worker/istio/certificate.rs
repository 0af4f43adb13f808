//! Gets the certificate of a workload from Istio's CA, renews it, and follows Istio's roots. When the coexistence ends,
//! the roots are withdrawn, which closes every connection that rests on them.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use isthmus_mesh::{model::istio::Settings, name::SpiffeId};
use isthmus_runtime::{
    admin::Certificates,
    backoff::Backoff,
    identity::Leaf,
    istio::{CaClient, IstioIdentity, IstioRoots},
    wall_clock::wait_until,
};

use super::Coexistence;
use crate::config;

/// The name of the certificate in `/certificates` and in the metric of its expiry.
const NAME: &str = "istio";
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(200);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Keeps the certificate of one workload.
pub(crate) struct Renewal<'a> {
    pub(crate) coexistence: &'a Coexistence,
    pub(crate) config: &'a config::Settings,
    /// True if a node proxy asks for one of its pods.
    pub(crate) impersonates: bool,
    pub(crate) certificates: Certificates,
}

/// The request that the current certificate answers, and when it is to be made again.
struct Issued {
    client: CaClient,
    renewal_time: SystemTime,
}

impl Renewal<'_> {
    /// Runs until it is dropped. It returns at once if the workload takes no part.
    pub(crate) async fn run(self) {
        if self.coexistence.token_file.is_none() {
            return;
        }
        let mut changes = self.coexistence.settings.subscribe();
        let mut issued = None;
        loop {
            let settings = changes.borrow_and_update().clone();
            tokio::select! {
                _ = changes.changed() => continue,
                () = self.follow(settings.as_deref(), &mut issued) => {}
            }
            // The sender lives as long as the workload.
            let _ = changes.changed().await;
        }
    }

    /// Puts settings in force, and renews the certificate under them. It returns if there is nothing to renew.
    async fn follow(&self, settings: Option<&Settings>, issued: &mut Option<Issued>) {
        let Some(settings) = settings else {
            *issued = None;
            return self.end();
        };
        let Some(client) = self.client(settings) else { return };
        let roots = IstioRoots::new(&client.roots, &settings.trust_domains);
        if let Some(identity) = self.coexistence.identity() {
            identity.set_roots(roots.clone());
            self.coexistence.changes.send_replace(());
        }
        loop {
            // Other roots may mean that Istio's CA has been replaced, so the certificate is renewed at once then.
            if let Some(issued) = issued.as_ref().filter(|issued| issued.client == client) {
                wait_until(issued.renewal_time).await;
            }
            let identity = self.install(request(&client).await, &roots);
            *issued = Some(Issued { client: client.clone(), renewal_time: identity.renewal_time() });
        }
    }

    /// Returns `None` until control has sent the roots.
    fn client(&self, settings: &Settings) -> Option<CaClient> {
        let config::Settings { namespace, service_account, .. } = self.config;
        Some(CaClient {
            address: settings.installation.ca_address.clone(),
            cluster_id: settings.installation.cluster_id.clone(),
            roots: settings.installation.roots.clone()?,
            token_file: self.coexistence.token_file.clone()?,
            identity: SpiffeId::new(settings.trust_domains.first()?.clone(), namespace, service_account).ok()?,
            impersonates: self.impersonates,
        })
    }

    fn install(&self, leaf: Leaf, roots: &IstioRoots) -> Arc<IstioIdentity> {
        if let Some(identity) = self.coexistence.identity() {
            identity.set_leaf(leaf);
            self.coexistence.changes.send_replace(());
            return identity;
        }
        let identity = Arc::new(IstioIdentity::new(leaf, roots.clone()));
        tracing::info!(id = %identity.spiffe(), "this proxy has a certificate from Istio's CA");
        let listed = Arc::clone(&identity);
        self.certificates.add(NAME, move || listed.validity());
        self.coexistence.identity.store(Some(Arc::clone(&identity)));
        self.coexistence.changes.send_replace(());
        identity
    }

    fn end(&self) {
        if let Some(identity) = self.coexistence.identity.swap(None) {
            identity.set_roots(IstioRoots::default());
            self.certificates.remove(NAME);
            tracing::info!("Istio's roots are no longer trusted");
        }
        self.coexistence.changes.send_replace(());
    }
}

/// Asks until the CA answers. A certificate that the workload has stays in use meanwhile.
async fn request(client: &CaClient) -> Leaf {
    let mut backoff = Backoff::new(FIRST_RETRY_DELAY, MAX_RETRY_DELAY);
    let mut logged = String::new();
    loop {
        let reason = match client.request().await {
            Ok(leaf) => return leaf,
            Err(error) => error.to_string(),
        };
        if reason != logged {
            let id = &client.identity;
            tracing::warn!(%id, ca = client.address, reason, "no certificate from Istio's CA; the request is repeated");
            logged = reason;
        }
        tokio::time::sleep(backoff.next()).await;
    }
}
