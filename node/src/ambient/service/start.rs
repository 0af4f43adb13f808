//! Creates the service, its sockets and the tasks that feed it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use isthmus_runtime::readiness::Condition;
use isthmus_wire::handover::Generation;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::Instant,
};

use super::{Proxy, Service, sandboxes::Schedule};
use crate::{
    ambient::{
        generations::{Description, Generations},
        handover::Directory,
        holds::Holds,
        input::Input,
        link::Link,
        marker::Markers,
        probes::Probes,
        status::Status,
        supply::Supply,
    },
    announcer::Announcer,
    config::{Config, HELD_DIRECTORY, RUN_DIRECTORY},
    error::Error,
    namespace::Namespaces,
    pods::Pods,
    procfs::Procfs,
};

/// What the service shares with the rest of the agent.
pub(crate) struct Parts {
    pub(crate) procfs: Procfs,
    pub(crate) namespaces: Namespaces,
    pub(crate) directory: Directory,
    pub(crate) announcer: Announcer,
    pub(crate) sidecars: Arc<Mutex<Pods>>,
    pub(crate) inputs: mpsc::Sender<Input>,
    pub(crate) status: watch::Sender<Status>,
    pub(crate) proxy_is_connected: Condition,
    pub(crate) handover_is_done: Condition,
}

impl Service {
    /// Creates it. It runs without ambient mode too, because pods that were ambient may still have gates and rules.
    pub(crate) fn start(config: &Config, parts: Parts, tasks: &mut JoinSet<()>) -> Result<Self, Error> {
        let generation = Generation {
            started_at: first_start(&config.common.state_dir.join("started-at"))?,
            has_plugin: config.cni.is_some(),
            ..Generation::default()
        };
        let own = Description { name: config.common.name.clone(), generation, holdings: BTreeMap::new() };
        parts.status.send_modify(|status| status.description = own.clone());

        let markers = Markers(config.host_root.join(RUN_DIRECTORY).join("pods"));
        fs::create_dir_all(&markers.0).map_err(|source| Error::RunDirectory { path: markers.0.clone(), source })?;
        let directory = parts.directory;
        let server = directory.listen(parts.status.subscribe(), parts.inputs.clone());
        tasks.spawn(server.map_err(|source| Error::RunDirectory { path: directory.socket(&own.name), source })?);
        tasks.spawn(directory.clone().watch(parts.inputs.clone()));

        let supply = Supply::start().map_err(Error::Supply)?;
        if let Some(ambient) = &config.ambient {
            let socket_failures = parts.announcer.metrics.socket_failures.clone();
            let link = Link { inputs: parts.inputs, supply: supply.clone(), socket_failures };
            let path = &ambient.proxy_socket;
            tasks.spawn(link.listen(path).map_err(|source| Error::ProxySocket { path: path.clone(), source })?);
        }
        Ok(Self {
            listed: BTreeMap::new(),
            marked: BTreeSet::new(),
            sandboxes: BTreeMap::new(),
            serial: 0,
            has_feed: false,
            has_peers: false,
            proxy: if config.ambient.is_some() { Proxy::Awaited } else { Proxy::Unconfigured },
            generations: Generations { own, peers: vec![] },
            probes: Probes::default(),
            jobs: JoinSet::new(),
            search: Schedule::default(),
            alone_since: None,
            removed_at: None,
            started_at: Instant::now(),
            kubelet_user: parts.procfs.kubelet_user(),
            procfs: parts.procfs,
            namespaces: parts.namespaces,
            markers,
            holds: Holds::open(config.host_root.join(HELD_DIRECTORY)),
            directory,
            supply,
            announcer: parts.announcer,
            sidecars: parts.sidecars,
            status: parts.status,
            proxy_is_connected: parts.proxy_is_connected,
            handover_is_done: parts.handover_is_done,
        })
    }
}

/// Returns when the agent of this pod first started. An old agent that restarts must not become the newest generation.
fn first_start(file: &Path) -> Result<u64, Error> {
    if let Some(saved) = fs::read_to_string(file).ok().and_then(|text| text.parse().ok()) {
        return Ok(saved);
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
    let written = isthmus_runtime::disk::write_atomic(file, now.to_string().as_bytes());
    written.map_err(|error| Error::State { path: file.to_owned(), source: std::io::Error::other(error) })?;
    Ok(now)
}
