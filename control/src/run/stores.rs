//! Gives each durable store of the reconciler its backend.

use isthmus_runtime::drain::Drain;
use tokio::{sync::watch, task::JoinSet};

use crate::{
    config::Config,
    durable::{Backend, Durable, Request, Response},
    kubernetes::Kubernetes,
    reconciler::{Handle, Message, internal::Task},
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
    pub(super) fn start(&self, reconciler: &mut Task, tasks: &mut JoinSet<()>) {
        self.serve(reconciler.attach_active_clusters(), Message::StoredActiveClusters, tasks);
        self.serve(reconciler.attach_inheritance(), Message::StoredInheritance, tasks);
    }

    fn serve<T: Durable>(
        &self,
        requests: watch::Receiver<Request<T>>,
        message: fn(Response<T>) -> Message,
        tasks: &mut JoinSet<()>,
    ) {
        let backend = match self.cluster {
            Some(cluster) => Backend::ConfigMap(Box::new(cluster.state_config_map(T::CONFIG_MAP))),
            None => Backend::File(self.config.common.state_dir.join(T::FILE)),
        };
        let handle = self.handle.clone();
        let serving = backend.run(requests, move |response| {
            let handle = handle.clone();
            async move { handle.tell(message(response)).await }
        });
        let drain = self.drain.clone();
        tasks.spawn_boxed(async move {
            drain.unless_draining(Box::pin(serving)).await;
        });
    }
}
