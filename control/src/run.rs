//! The control process: opens its state, starts the reconciler and the tasks around it, and drains.

mod startup;
mod stores;

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use isthmus_ca::Ca;
use isthmus_kubernetes::request_metrics;
use isthmus_mesh::{name::SpiffeId, ports};
use isthmus_runtime::{
    admin::Admin,
    drain::Drain,
    grpc,
    identity::Identity,
    listen, logs, metrics as metric,
    readiness::Readiness,
    tls::{self, AllowedPeers, ClientAuth},
};
use isthmus_wire::{
    buckets::CONTENT_RUN,
    feed::{Resource as WireResource, feed_server::FeedServer, rate_limits_server::RateLimitsServer},
    identity::certificate_authority_server::CertificateAuthorityServer,
    replicas::{dashboard_history_server::DashboardHistoryServer, replicas_server::ReplicasServer},
};
use tokio::task::JoinSet;

use self::startup::Startup;
#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::run::{run, run_with};
use crate::{
    admin,
    author::Authors,
    ca::{self, Authority, plugin},
    config::{Config, ObjectSource, Options},
    dashboard::Dashboard,
    error::Error,
    federation::{key_rotation::KeyRotation, known_members::KeyStore},
    feed,
    kubernetes::{Kubernetes, Observability},
    mesh_trust::{self, LocalAuthority, TrustFacts},
    metrics::{Metrics, catalog},
    observe::{self, Observer},
    reconciler::{Handle, gauges::GaugeSource, snapshot_cache::Snapshot},
    replicas,
    sources::istio_roots,
    tasks::SpawnBoxed,
};

/// Runs one cluster's control plane until the drain.
///
/// # Errors
/// Fails if it cannot start: a port is in use, a state file cannot be read, or the CA cannot be opened.
pub fn start(config: Config, options: Options, drain: Drain) -> BoxFuture<'static, Result<(), Error>> {
    // Behind a pointer, its code is compiled with this crate and not with the command line.
    Box::pin(run_until_drained(config, options, drain))
}

async fn run_until_drained(config: Config, options: Options, drain: Drain) -> Result<(), Error> {
    // The binary may have initialized logging already. Then its filter stays.
    let _ = logs::init("control", config.common.log.as_deref().unwrap_or("info"), false);
    let admin = Admin::bind(&config.common, "control")?;
    isthmus_runtime::disk::make_dir(&config.common.state_dir)?;
    let registry = metric::registry("control")?;
    metric::istio_build(&registry, "pilot")?;
    let metrics = Metrics::new(&registry)?;
    let readiness = Readiness::new();
    drain.close_after(FLUSH_GRACE);
    let mut tasks = JoinSet::new();
    let cluster = match config.object_source()? {
        ObjectSource::Kubernetes(access) => {
            request_metrics::register(&registry)?;
            Some(Kubernetes::open(access, &config, &drain).await?)
        }
        ObjectSource::Files(_) => None,
    };
    let (authority, plugin_source) = open_ca(&config, cluster.as_ref()).await?;
    let identity = authority.identity(&config, &drain)?;
    let certificates = admin.certificates();
    certificates.add_leaf(&identity);
    certificates.add("authority", authority.validity());
    let startup = Startup::new(&config, &authority, identity.clone(), metrics, readiness.clone(), drain.clone());
    let revocations = ca::RevocationSync::open(authority.ca(), identity.clone(), config.ca_dir());
    let revocations = revocations.map_err(|source| Error::Ca { dir: config.ca_dir(), source })?;
    let startup = startup.with_revocation_lists(revocations.lists());
    let startup = startup.with_ambient(cluster.as_ref().map(Kubernetes::ambient_channels).unwrap_or_default());
    let history = cluster.is_some().then(|| startup.history_source());
    let routes = tonic::service::Routes::new(RateLimitsServer::new(startup.rate_limits()));
    let (reconciler, observations, exchange) = startup.start_tasks(options, cluster.as_ref(), &mut tasks).await?;
    let key_store = KeyStore { file: config.federation_key(), secret: cluster.as_ref().map(Kubernetes::key_secret) };
    let key_rotation = KeyRotation::new(config.common.cluster.clone(), key_store.clone(), exchange.clone());
    tasks.spawn_boxed(key_rotation.clone().run(drain.clone()));
    tasks.spawn_boxed(key_store.record_members(exchange.clone(), drain.clone()));
    let ca = authority.service(cluster.as_ref().map(Kubernetes::token_reviewer));
    let events = cluster.as_ref().map(|cluster| cluster.events(&config, (&mut tasks, &drain)));
    let trust_domain = config.common.cluster.trust_domain(&config.common.mesh);
    let feed = feed::Service::new(reconciler.clone(), trust_domain, drain.clone()).with_events(events.clone());
    let routes = routes.add_service(FeedServer::new(feed).max_decoding_message_size(crate::feed::MAX_REQUEST_BYTES));
    serve(&config, routes, ca, &identity, (reconciler.clone(), authority.ca()), (&mut tasks, &drain))?;
    let admin = admin.metrics(GaugeSource::new(reconciler.clone()));
    let options =
        ca::Options { source: plugin_source, shared_secret: cluster.as_ref().map(Kubernetes::shared_secret), events };
    let admin = admin.router(revocations.router());
    let revocation_problems = revocations.watch_problems();
    tasks.spawn_boxed(revocations.run(options.clone(), reconciler.clone(), drain.clone()));
    let (roots, ca_status, trust) = authority.start_sync(&config, options, reconciler.clone(), (&mut tasks, &drain));
    let local_authority = LocalAuthority::new(&config, authority.ca(), ca_status.clone(), certificates.clone());
    let findings = reconciler.outputs().findings.clone();
    let sources = mesh_trust::Sources {
        cluster: config.common.cluster.clone(),
        authority: local_authority.with_revocation_problems(revocation_problems),
        local: observations.trust(),
        findings: findings.clone(),
        exchange: exchange.clone(),
    };
    let facts = TrustFacts::start(sources, &trust, &mut tasks, drain.clone());
    let sources = observe::Sources { observations, findings, trust: facts, exchange: exchange.clone(), history };
    let observer = Observer::spawn(&config, sources, &mut tasks, drain.clone());
    let questions = catalog::READINESS_QUESTIONS.register(&registry)?;
    tasks.spawn_boxed(observer.rehearse(reconciler.clone(), exchange.clone(), questions, drain.clone()));
    let admin = admin.metrics(observer.clone());
    let authors = Authors::new(&config, cluster.as_ref().map(Kubernetes::client));
    let admin = admin::host_network::guard(admin, &config.common, Arc::clone(&authors.access));
    let dashboard =
        Dashboard { observer, reconciler: reconciler.clone(), exchange, access: Arc::clone(&authors.access) };
    let admin = admin.router(dashboard.start(&config, (&authority, &certificates), (&mut tasks, &drain))?);
    if let Some(cluster) = cluster {
        if let Some(istio) = &config.istio {
            tasks.spawn_boxed(istio_roots::follow(
                cluster.client(),
                istio.namespace.clone(),
                reconciler.clone(),
                drain.clone(),
            ));
        }
        let observability = Observability { registry: &registry, certificates: &certificates };
        cluster.start(&config, &authority, observability, roots, (&mut tasks, &drain))?;
    }
    let (snapshots, heartbeats) = (reconciler.snapshots(), reconciler.heartbeats());
    let dump = move || {
        let dump = |snapshot: &Snapshot| {
            isthmus_mesh::model::without_secrets(dump_snapshot(snapshot, heartbeats.borrow().as_ref()))
        };
        snapshots.borrow().as_deref().map_or(serde_json::Value::Null, dump)
    };
    let admin =
        admin.router(admin::router(reconciler, authors.clone())).router(admin::ca_router(ca_status)).config_dump(dump);
    let admin = admin.router(admin::federation_key::router(key_rotation, authors.clone()));
    let admin = admin.router(admin::trust::router(trust, authors));
    tasks.spawn_boxed(admin.serve(registry, readiness, drain.clone()));
    tracing::info!(cluster = %config.common.cluster, address = %config.common.address, "control runs");
    drain.draining().await;
    wait_for_tasks(tasks).await;
    Ok(())
}

/// Returns the CA, and the source that is watched for a plugin CA.
async fn open_ca(
    config: &Config,
    kubernetes: Option<&Kubernetes>,
) -> Result<(Authority, Option<plugin::Source>), Error> {
    let (plugin_ca, source) = match (kubernetes, &config.ca.cacerts) {
        (Some(cluster), _) => (cluster.plugin_ca(config)?, Some(cluster.plugin_source())),
        (None, Some(dir)) => {
            (plugin::read_at_startup(dir, config).await?, Some(plugin::Source::Directory(dir.clone())))
        }
        (None, None) => (None, None),
    };
    Ok((Authority::open(config, plugin_ca)?, source))
}

/// Time that tasks have for writing their state. The servers keep serving until then.
const FLUSH_GRACE: Duration = Duration::from_millis(300);
/// Further time for the servers to end and free their ports. Then the remaining tasks are aborted.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits for the tasks to end.
async fn wait_for_tasks(mut tasks: JoinSet<()>) {
    let _ =
        tokio::time::timeout(FLUSH_GRACE + CLOSE_TIMEOUT, async { while tasks.join_next().await.is_some() {} }).await;
    tasks.shutdown().await;
}

fn serve(
    config: &Config,
    routes: tonic::service::Routes,
    ca_server: CertificateAuthorityServer<isthmus_ca::grpc::Service>,
    identity: &Identity,
    (reconciler, ca): (Handle, Ca),
    (tasks, drain): (&mut JoinSet<()>, &Drain),
) -> Result<(), Error> {
    let address = std::net::SocketAddr::new(config.common.address, ports::CONTROL);
    let listener = listen::tcp(address).map_err(|source| Error::Listen { address, source })?;
    let trust_domain = config.common.cluster.trust_domain(&config.common.mesh);
    let allowed_peers = AllowedPeers::TrustDomain(trust_domain.clone());
    let tls = tls::server_config(identity, allowed_peers, &[grpc::ALPN], ClientAuth::Optional);
    let control_identity = SpiffeId::system(&trust_domain, "control")?;
    let state_dir = config.common.state_dir.clone();
    let history = DashboardHistoryServer::new(observe::history::Service {
        state_dir,
        control_identity: control_identity.clone(),
    });
    let active_state = reconciler.outputs().active_state.clone();
    let replicas = ReplicasServer::new(replicas::grpc::Service::new(
        (reconciler, ca),
        active_state,
        control_identity,
        drain.clone(),
    ));
    let routes = routes.add_service(ca_server).add_service(replicas).add_service(history);
    tasks.spawn_boxed(grpc::serve_watched(
        listener,
        tls,
        Some(identity.clone()),
        grpc::Keepalive::Tcp,
        routes,
        drain.clone(),
    ));
    Ok(())
}

fn dump_snapshot(snapshot: &Snapshot, heartbeat: Option<&WireResource>) -> serde_json::Value {
    let mut stored: Vec<_> = snapshot.stored().collect();
    stored.sort_by_key(|one| one.key());
    let encoded = snapshot.further().values().chain(heartbeat).filter_map(|one| {
        let resource: serde_json::Value = serde_json::from_slice(&one.body).ok()?;
        Some(serde_json::json!({ "key": one.key, "version": one.version, "resource": resource }))
    });
    let resources: Vec<_> = stored
        .into_iter()
        .map(|one| serde_json::json!({ "key": **one.key(), "version": one.version(), "resource": one.slot().to_value() }))
        .chain(encoded)
        .collect();
    serde_json::json!({ "run": CONTENT_RUN, "version": snapshot.version, "resources": resources })
}
