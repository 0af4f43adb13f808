//! Starts a node proxy, and waits for its end.

use std::sync::Arc;

use isthmus_mesh::ports;
use isthmus_runtime::{
    admin::{Admin, Ports},
    drain::Drain,
    enrolment,
    feed::{self, Hello, Role},
    identity::Identity,
    metrics,
    readiness::Readiness,
};
use prometheus::Registry;
use tokio::sync::mpsc;

use super::{
    admin, cgroup,
    config::Config,
    distribution::Distribution,
    instance::Node,
    link,
    metrics::{PodCollector, PodSeries},
    scheduler::Scheduler,
    service::{Feed, Service},
    status::Statuses,
};
use crate::{
    config::labels::Labels,
    error::Error,
    tasks::{
        control_client::{self, ConfigDump, Follower},
        gateway_client,
    },
    telemetry::{Metrics, PeerLabels, metadata, outputs::Outputs},
    upstream::connect::Connector,
    worker::Shared,
};

const PORTS: Ports =
    Ports { admin: ports::NODE_PROXY_ADMIN, metrics: ports::NODE_PROXY_METRICS, health: ports::NODE_PROXY_HEALTH };

/// Runs a node proxy on the current Tokio runtime. After the start of the drain it goes on until its last pod is idle.
///
/// # Errors
/// Fails if a port is in use, if it gets no certificate, or if a thread cannot be started.
pub async fn serve(config: Config, drain: Drain) -> Result<(), Error> {
    // What the pods need must outlive the start of the drain, so it ends with this instead.
    let running = Drain::new();
    let result = run(config, &drain, &running).await;
    running.trigger().close("the node proxy ends");
    drain.trigger().close("the node proxy ends");
    result
}

async fn run(config: Config, drain: &Drain, running: &Drain) -> Result<(), Error> {
    let admin = Admin::bind_ports(&config.common, PORTS, "node-proxy")?;
    let registry = metrics::registry("node-proxy")?;
    let statuses = Statuses::default();
    registry.register(Box::new(PodCollector::new(statuses.clone())?))?;
    let readiness = Readiness::new();
    let has_feed = readiness.require("feed");
    let dump = ConfigDump::default();
    let admin = admin.router(admin::routes(statuses.clone())).commands(admin::commands(statuses.clone()));
    let admin = admin.metrics(PodSeries(statuses.clone())).config_dump({
        let dump = Arc::clone(&dump);
        move || control_client::dump_as_json(&dump)
    });
    let certificates = admin.certificates();
    tokio::spawn(admin.serve(registry, readiness, drain.clone()));

    let Some(identity) = drain.unless_draining(enrolment::enrol(&config.common, running)).await.transpose()? else {
        return Ok(());
    };
    certificates.add_leaf(&identity);
    let (own, mut feed) = follow_mesh(&config, identity, dump, running)?;
    // The agent gives pods only to a proxy that is connected. So a release that gets no configuration takes none.
    if drain.unless_draining(feed.until_complete()).await.is_none() {
        return Ok(());
    }
    let memory_limit = cgroup::memory_limit();
    let scheduler =
        Scheduler::start(config.threads(), memory_limit).map_err(Error::io("cannot start a worker thread"))?;
    let (agent, commands) = link::start(config.agent_socket.clone(), running.clone())
        .map_err(Error::io("cannot start the thread that talks to the agent"))?;
    has_feed.set_ready();
    tracing::info!(node = config.node, threads = config.threads(), memory_limit, "the node proxy runs");
    let (subscriptions, subscribed) = mpsc::unbounded_channel();
    let node = Node { config, scheduler, path_updates: Arc::clone(&own.path_updates), agent, subscriptions };
    Service::new(node, feed, statuses).run(commands, subscribed, drain).await;
    Ok(())
}

/// Subscribes to control and to the gateways, once for all pods. Returns the workload that is the proxy itself.
fn follow_mesh(
    config: &Config,
    identity: Identity,
    dump: ConfigDump,
    running: &Drain,
) -> Result<(Arc<Shared>, Feed), Error> {
    let hello = Hello { role: Role::NodeProxy, name: config.common.name.clone(), node: config.node.clone() };
    let cache = config.common.state_dir.join("feed");
    let (updates, reporter) = feed::subscribe(&identity, &config.control, hello, cache, running.clone());

    let workload = config.own_workload();
    // It has no traffic, so nobody reads these metrics.
    let registry = Registry::new();
    let metrics = Metrics::new(&registry, None)?;
    let labels = Labels::of(&workload);
    let (outputs, _) = Outputs::new(&workload, &labels, &registry)?;
    let metadata = metadata::workload_metadata(&workload);
    let peer_labels = PeerLabels::new(metadata.clone(), Some(&identity.spiffe()));
    let connector = Connector::new(identity, &metadata);
    let shared = Shared::new(workload, labels, connector, peer_labels, outputs, Arc::default(), running.clone());

    let mut distribution = Distribution::new();
    let (sender, mut deliveries) = mpsc::unbounded_channel();
    distribution.subscribe(Arc::clone(&shared), sender);
    let follower = Follower { shared: Arc::clone(&shared), dump };
    tokio::spawn(async move {
        while let Some(delivery) = deliveries.recv().await {
            follower.publish(delivery.snapshot);
        }
    });
    tokio::spawn(gateway_client::run(Arc::clone(&shared), running.clone()));
    tokio::spawn(control_client::report(Arc::clone(&shared), metrics, reporter, running.clone()));
    Ok((shared, Feed::new(updates, distribution)))
}
