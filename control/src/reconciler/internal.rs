//! How control and its tests open a reconciler, and reach what only the complete handle has.

use std::{path::Path, sync::Arc};

use futures_util::future::BoxFuture;
use isthmus_runtime::disk::StateFile;

use super::{
    Handle, Input, StateFiles,
    handle::STOPPING,
    message::{Message, Queue},
};
pub use super::{
    outputs::Subscriptions,
    task::{Setup, Task},
};
use crate::api::{StartRequest, Started};

#[doc(hidden)]
impl StateFiles {
    /// Returns the files under their names in a state directory.
    #[must_use]
    pub fn in_directory(directory: &Path) -> Self {
        let file = |name: &str, content: &'static str| StateFile::new(directory.join(name), content);
        Self {
            registrations: file("registrations.json", "registrations"),
            health: file("decisions.json", "the health of remote clusters"),
            address_indexes: file("indexes.json", "the address indexes of services"),
            gone_services: file("gone-services.json", "the services that are gone"),
            failover: file("failover.json", "the state of failover"),
            known_addresses: file("known-addresses.json", "the addresses of this cluster"),
            export_times: file("export-times.json", "the times of exports"),
            rollouts: file("rollouts.json", "the state of rollouts"),
        }
    }
}

#[doc(hidden)]
impl Handle {
    /// Returns the channels on which the reconciler publishes its results.
    #[must_use]
    pub fn outputs(&self) -> &Subscriptions {
        &self.outputs
    }

    /// Starts an operation. The drills of one `group` stop together.
    ///
    /// # Errors
    /// Returns the reason if it is invalid, or if this replica is not active.
    pub async fn submit_operation(&self, request: StartRequest, group: Option<u64>) -> Result<Started, String> {
        let started = self.ask(|reply| Message::StartOperation { request, group, reply }).await;
        started.unwrap_or_else(|| Err(STOPPING.into()))
    }

    /// Returns a handle whose inputs pass through `change`, which may drop them. A simulation plants bugs with it.
    #[must_use]
    pub fn intercepted(mut self, change: impl Fn(Input) -> Option<Input> + Send + Sync + 'static) -> Self {
        self.queue = Arc::new(Intercepted { queue: self.queue, change });
        self
    }
}

struct Intercepted<F> {
    queue: Arc<dyn Queue>,
    change: F,
}

impl<F: Fn(Input) -> Option<Input> + Send + Sync> Queue for Intercepted<F> {
    fn push(&self, message: Message) -> BoxFuture<'_, ()> {
        let Message::Input(input) = message else { return self.queue.push(message) };
        match (self.change)(input) {
            Some(input) => self.queue.push(input.into()),
            None => Box::pin(std::future::ready(())),
        }
    }
}
