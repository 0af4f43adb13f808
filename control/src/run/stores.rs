//! Gives each durable store of the reconciler its backend.

use isthmus_runtime::drain::Drain;
use tokio::task::JoinSet;

use crate::{
    config::Config,
    durable::{Backend, Durable, Response, Store},
    kubernetes::Kubernetes,
    reconciler::{Handle, Reconciler},
    tasks::SpawnBoxed,
};

pub(super) struct Backends<'a> {
    pub(super) config: &'a Config,
    pub(super) cluster: Option<&'a Kubernetes>,
    pub(super) handle: &'a Handle,
    pub(super) drain: &'a Drain,
}

impl Backends<'_> {
    /// Starts all backends. This precedes the start of the reconciler, so that it waits for what they read.
    pub(super) fn start(&self, reconciler: &Reconciler, tasks: &mut JoinSet<()>) {
        self.serve(reconciler.active_clusters(), Reconciler::receive_active_clusters, tasks);
        self.serve(reconciler.inheritance(), Reconciler::receive_inheritance, tasks);
    }

    fn serve<T: Durable>(&self, store: &Store<T>, receive: fn(&mut Reconciler, Response<T>), tasks: &mut JoinSet<()>) {
        let backend = match self.cluster {
            Some(cluster) => Backend::ConfigMap(Box::new(cluster.state_config_map(T::CONFIG_MAP))),
            None => Backend::File(self.config.common.state_dir.join(T::FILE)),
        };
        let handle = self.handle.clone();
        let serving = backend.run(store.requests(), move |response| {
            let handle = handle.clone();
            async move { handle.call(move |reconciler| receive(reconciler, response)).await }
        });
        let drain = self.drain.clone();
        tasks.spawn_boxed(async move {
            drain.unless_draining(Box::pin(serving)).await;
        });
    }
}
