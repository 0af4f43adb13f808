//! What a sidecar of the pod would have beside its workers: the certificate, the stream to control, and the configuration.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use axum::{Json, Router, routing::get};
use isthmus_mesh::{
    model::{NodePod, proxy::FixedListener},
    name::cluster_domain,
    ports,
};
use isthmus_runtime::{
    admin::Certificates,
    drain::Drain,
    enrolment::{self, AmbientPod},
    errors,
    feed::{self, Body, Hello, Role, Update, Updates},
    network::Network,
};
use isthmus_wire::node::Add;
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::{mpsc, watch};

use super::{Node, Subscription};
use crate::{
    config::labels::Labels,
    error::Error,
    node::{
        distribution::Delivery,
        sockets::PodSockets,
        status::{Exposed, POD_LABEL, Status},
    },
    security::jwks,
    tasks::{
        background::Duties,
        control_client::{self, ConfigDump, Follower},
        description, trace,
    },
    telemetry::{Metrics, PeerLabels, metadata, outputs::Outputs},
    upstream::connect::Connector,
    worker::Shared,
};

/// How long a pod waits for Istio's CA. A running pod has no traffic at all until a restarted node proxy serves it, so an
/// outage of that CA must not hold it up for long.
const ISTIO_CERTIFICATE_WAIT: Duration = Duration::from_secs(10);

/// The resources of the pod's own stream, by key.
type OwnResources = Arc<Mutex<BTreeMap<String, Body>>>;

/// A pod that has its certificate.
pub(super) struct Workload {
    follower: Follower,
    pub(super) metrics: Metrics,
    pub(super) nameservers: Vec<IpAddr>,
    /// The first worker takes them.
    pub(super) duties: Option<Duties>,
    subscriptions: mpsc::UnboundedSender<Subscription>,
    /// Its part of the node's feed.
    deliveries: mpsc::UnboundedReceiver<Delivery>,
    /// Its own stream, which has the roots and the credentials that only its identity gets.
    updates: Updates,
    own_resources: OwnResources,
    has_own_resources: bool,
}

impl Workload {
    /// Gets the certificate, and subscribes to both feeds.
    pub(super) async fn start(
        node: &Node,
        add: &Add,
        pod: &NodePod,
        status: &Status,
        drain: &Drain,
    ) -> Result<Self, String> {
        let ambient = pod.ambient().ok_or("the pod is not in ambient mode")?;
        let address = add.address.parse().map_err(|_| format!("the agent has sent the address {:?}", add.address))?;
        let config = node.config.workload_of(pod, ambient, address);
        let nameservers: Vec<_> = add.nameservers.iter().filter_map(|server| server.parse().ok()).collect();
        let sockets = Arc::new(PodSockets::new(add.id, &node.agent));
        let network = Network::of_pod(sockets, nameservers.clone(), search_domains(&pod.namespace));

        let label = HashMap::from([(POD_LABEL.to_owned(), config.common.name.clone())]);
        let registry = Registry::new_custom(None, Some(label)).map_err(describe)?;
        let metrics = Metrics::new(&registry, None).map_err(describe)?;
        let labels = Labels::of(&config);
        let (outputs, exports) = Outputs::new(&config, &labels, &registry).map_err(describe)?;
        let keys = jwks::Fetcher::new(&registry).map_err(describe)?;
        let certificates = Certificates::default();
        registry.register(Box::new(certificates.clone())).map_err(describe)?;

        let named = AmbientPod { namespace: pod.namespace.clone(), name: pod.name.clone(), uid: pod.uid.clone() };
        let identity = enrolment::enrol_on_behalf_of(named, &config.common, drain).await.map_err(describe)?;
        certificates.add_leaf(&identity);
        let hello = Hello { role: Role::AmbientPod, name: config.common.name.clone(), node: config.node.clone() };
        let cache = config.common.state_dir.join("feed");
        let proxy = node.config.common.name.clone();
        let (updates, reporter) =
            feed::subscribe_served_by(proxy, &identity, &config.control, hello, cache, drain.clone());

        let metadata = metadata::workload_metadata(&config);
        let peer_labels = PeerLabels::new(metadata.clone(), Some(&identity.spiffe()));
        let connector = Connector::new(identity, &metadata).in_network(network);
        let shared =
            Shared::new(config, labels, connector, peer_labels, outputs, Arc::clone(&node.path_updates), drain.clone());
        shared.reporter.get_or_init(|| reporter.clone());
        let (trace_sender, traces) = trace::channel();
        tokio::spawn(trace::serve_control(reporter.trace_calls(), trace_sender.clone()));
        tokio::spawn(control_client::report(Arc::clone(&shared), metrics.clone(), reporter, drain.clone()));
        tokio::spawn(Arc::clone(&shared).renew_istio_certificate(certificates.clone()));
        let (sender, deliveries) = mpsc::unbounded_channel();
        let _ = node.subscriptions.send(Subscription::Begin(Arc::clone(&shared), sender));

        let workload = Self {
            follower: Follower { shared, dump: ConfigDump::default() },
            metrics: metrics.clone(),
            nameservers,
            duties: Some(Duties { traces, exports, keys }),
            subscriptions: node.subscriptions.clone(),
            deliveries,
            updates,
            own_resources: OwnResources::default(),
            has_own_resources: false,
        };
        let routes = workload.routes(certificates).merge(trace::routes(trace_sender));
        status.workload.get_or_init(|| Exposed { routes, registry, metrics });
        Ok(workload)
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.follower.shared
    }

    /// Follows both feeds until each has been complete, and waits for the certificate from Istio's CA if there is to be one.
    pub(super) async fn until_configured(&mut self) {
        while !(self.has_own_resources && *self.shared().configured.borrow()) {
            let event = self.next_event().await;
            self.apply(event).await;
        }
        let shared = Arc::clone(self.shared());
        let mut certificate = pin!(tokio::time::timeout(ISTIO_CERTIFICATE_WAIT, shared.istio.until_ready()));
        loop {
            tokio::select! {
                biased;
                _ = &mut certificate => return,
                event = self.next_event() => self.apply(event).await,
            }
        }
    }

    /// Follows both feeds and the labels of the pod, until the node proxy ends.
    pub(super) async fn follow(&mut self, mut pod: watch::Receiver<Option<Arc<NodePod>>>) {
        pod.mark_changed();
        let mut label_changes = self.shared().labels.changes();
        loop {
            tokio::select! {
                event = self.next_event() => self.apply(event).await,
                Ok(()) = label_changes.changed() => {
                    let _ = self.subscriptions.send(Subscription::Relabel(self.shared().id));
                }
                changed = pod.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let version = pod.borrow_and_update().clone();
                    if let Some(ambient) = version.as_ref().and_then(|version| version.ambient()) {
                        self.shared().set_labels(ambient.labels.clone());
                    }
                }
            }
        }
    }

    async fn next_event(&mut self) -> Event {
        tokio::select! {
            Some(delivery) = self.deliveries.recv() => Event::OfNode(Box::new(delivery)),
            Some(update) = self.updates.next() => Event::Own(update),
            // Both feeds end only with the pod.
            else => std::future::pending().await,
        }
    }

    async fn apply(&mut self, event: Event) {
        let update = match event {
            Event::OfNode(delivery) => return delivery.apply(&self.follower).await,
            Event::Own(update) => update,
        };
        let refusals = self.follower.stage(&update.upserts, &update.removals);
        self.shared().publish_servers();
        let mut resources = self.own_resources.lock();
        resources.extend(update.upserts.into_iter().map(|upsert| (upsert.key.to_string(), upsert.body)));
        update.removals.iter().for_each(|key| drop(resources.remove(key)));
        self.has_own_resources |= update.complete;
        update.ack.refuse(refusals);
    }

    fn routes(&self, certificates: Certificates) -> Router {
        let shared = self.shared();
        let dump = Arc::clone(&self.follower.dump);
        let own_resources = Arc::clone(&self.own_resources);
        let dump = move || {
            let mut resources = dump.load_full().map(|snapshot| snapshot.resources()).unwrap_or_default();
            resources.extend(own_resources.lock().clone());
            std::future::ready(Json(control_client::resources_as_json(resources)))
        };
        let address = (shared.config.application, ports::INBOUND).into();
        let listeners = vec![FixedListener { address, purpose: "inbound".into() }];
        description::routes(&shared.config, listeners, shared.labels.clone())
            .merge(shared.outputs.taps.routes())
            .route("/config_dump", get(dump))
            .route("/certificates", get(move || std::future::ready(Json(certificates.rows()))))
    }
}

enum Event {
    OfNode(Box<Delivery>),
    Own(Update),
}

/// Returns the domains by which the kubelet lets a pod complete names.
fn search_domains(namespace: &str) -> Vec<String> {
    let services = cluster_domain::suffix().trim_start_matches('.');
    vec![format!("{namespace}.{services}"), services.to_owned(), services.trim_start_matches("svc.").to_owned()]
}

fn describe(error: impl Into<Error>) -> String {
    errors::chain(&error.into())
}
