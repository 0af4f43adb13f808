//! Runs a node agent: starts its tasks, and ends them when it drains.

use std::{sync::Arc, time::Duration};

use isthmus_runtime::{
    admin::Admin,
    drain::Drain,
    enrolment::{self, EnrolError},
    feed, metrics,
    readiness::Readiness,
};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, timeout},
};

use crate::{
    ambient::{
        self,
        handover::Directory,
        service::Parts,
        status::{self, Status},
        sweep,
    },
    announcer::Announcer,
    cni::{Installer, server::Server},
    config::{Config, RUN_DIRECTORY},
    error::Error,
    metrics::{Metrics, proxy_connected},
    namespace::Namespaces,
    pods::Pods,
    preflight::Preflight,
    procfs::Procfs,
    removal,
    service::Service,
};

/// The most inputs that wait for the service of ambient pods. Their senders wait when it is full.
const INPUT_QUEUE: usize = 256;
/// How long the last agent of a node waits for its other objects to be deleted too. Its grace period may be 10 s.
const REMOVAL_PATIENCE: Duration = Duration::from_secs(7);

/// Runs a node agent until the drain has begun and its proxy, if it has one, serves nothing any more.
///
/// # Errors
/// [`Error`] if it lacks a mount or a privilege, if a port is in use, or if it gets no certificate.
pub async fn run(config: Config, drain: Drain) -> Result<(), Error> {
    let common = &config.common;
    let admin = Admin::bind(common, "node")?;
    let procfs = Procfs::open(config.host_root.join("/proc"))?;
    let namespaces = Namespaces::new(procfs.clone());
    crate::bbr::load();
    let registry = metrics::registry("node")?;
    let metrics = Metrics::new(&registry)?;
    let readiness = Readiness::new();
    let has_pods = readiness.require("feed");
    let proxy_is_connected = readiness.require("proxy");
    let handover_is_done = readiness.require("handover");
    let (inputs, input_queue) = mpsc::channel(INPUT_QUEUE);
    let (publisher, status) = watch::channel(Status::default());
    if config.ambient.is_some() {
        let status = status.clone();
        proxy_connected(&registry, move || status.borrow().has_proxy)?;
    }
    let pods = Arc::<Mutex<Pods>>::default();
    let certificates = admin.certificates();
    let mut tasks = JoinSet::new();
    let routes = status::routes(Arc::clone(&pods), status.clone(), inputs.clone());
    let preflight = Preflight { namespaces: namespaces.clone(), is_ambient: config.ambient.is_some() };
    tasks.spawn(preflight.clone().log());
    tasks.spawn(admin.router(routes).router(preflight.routes()).serve(registry.clone(), readiness, drain.clone()));

    let path = config.host_root.join(RUN_DIRECTORY).join("generations");
    let generations = Directory { path, own_name: common.name.clone() };
    let mut removal = JoinSet::new();
    removal.spawn(removal::watch(drain.clone(), generations.clone(), inputs.clone()));
    let identity = match enrolment::enrol(common, &drain).await {
        Err(EnrolError::Drained) => {
            leave_node(&config, &procfs, &generations, removal).await;
            return Ok(());
        }
        result => result?,
    };
    certificates.add_leaf(&identity);
    let hello = feed::Hello { role: feed::Role::NodeAgent, name: common.name.clone(), node: config.node.clone() };
    let (updates, reporter) =
        feed::subscribe(&identity, &config.control, hello, common.state_dir.join("feed"), drain.clone());
    let announcer = Announcer { metrics: metrics.clone(), reporter };
    let parts = Parts {
        procfs: procfs.clone(),
        namespaces: namespaces.clone(),
        directory: generations.clone(),
        announcer: announcer.clone(),
        sidecars: Arc::clone(&pods),
        inputs: inputs.clone(),
        status: publisher,
        proxy_is_connected,
        handover_is_done,
    };
    let ambient = ambient::service::Service::start(&config, parts, &mut tasks)?;
    let end = Drain::new();
    if config.cni.is_some() || config.ambient.is_some() {
        let server =
            Server { pods: Arc::clone(&pods), namespaces: namespaces.clone(), metrics, ambient: inputs.clone() };
        let socket = config.cni.clone().unwrap_or_default().socket;
        tasks.spawn(server.listen(config.host_root.join(socket), status.clone())?);
    }
    let installation = tokio::spawn(Installer::new(&config, procfs.clone()).run(registry, status.clone(), end.clone()));
    tracing::info!(node = config.node, "the node agent runs");
    let started_at = Instant::now();
    let service =
        Service { pods, procfs: procfs.clone(), namespaces, announcer, ambient: inputs, status, has_pods, started_at };
    tokio::select! {
        () = service.run(updates) => {}
        () = ambient.run(input_queue, drain.clone()) => {}
        () = drain.closed() => {}
    }
    generations.leave();
    end.trigger().close("the agent ends");
    // An installation that is under way must not bring back what the next step withdraws.
    let _ = installation.await;
    leave_node(&config, &procfs, &generations, removal).await;
    Ok(())
}

/// Deletes what must not outlast this agent. Each generation asks for the others after it has left, so two that end together
/// cannot both rely on the other.
async fn leave_node(config: &Config, procfs: &Procfs, generations: &Directory, mut removal: JoinSet<()>) {
    let others = generations.describe_all(&[]).await;
    let is_last = !others.iter().any(|other| other.stays() || other.generation.is_working);
    if is_last
        && sweep::is_needed(&config.host_root)
        && let Ok(Some(Ok(()))) = timeout(REMOVAL_PATIENCE, removal.join_next()).await
    {
        sweep::run(&config.host_root, procfs, &Namespaces::new(procfs.clone())).await;
    }
    let successors: Vec<_> = others.iter().filter(|other| other.stays()).map(|other| other.name.as_str()).collect();
    let is_taken_over = others.iter().any(|other| other.generation.has_plugin);
    Installer::new(config, procfs.clone()).leave(&successors, is_taken_over);
}
