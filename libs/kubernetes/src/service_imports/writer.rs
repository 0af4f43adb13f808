//! Keeps the ServiceImports and their EndpointSlices as the imports demand. An import is looked at when it changes, when
//! its namespace is created, and when a watch shows that others have touched its objects.

use std::{collections::BTreeMap, pin::pin, sync::Arc};

use futures_util::{StreamExt, stream::FuturesUnordered};
use isthmus_config::{compile::Imports, resource::slice};
use isthmus_mesh::name::ServiceName;
use isthmus_runtime::errors::root_cause;
use k8s_openapi::api::{core::v1::Namespace, discovery::v1::EndpointSlice};
use kube::{
    Api,
    core::{DynamicObject, PartialObjectMeta},
    runtime::{WatchStreamExt, watcher},
};
use serde_json::Value;
use tokio::{sync::watch, time::Instant};

use super::{
    active_namespaces::ActiveNamespaces,
    existing::Existing,
    mirror,
    objects::{Desired, Destination, Written},
    proxy_services::Problems,
    queue::{Priority, Queue, sleep_until},
    request::{self, Failure, FailureLog, MANAGED_BY_LABEL},
};
use crate::{
    kinds::SLICE_CONTROLLER,
    shared_secret::FIELD_MANAGER,
    watch::{WatchBackoff, watch_config},
};

/// Writes the objects until one of the channels is closed.
pub(super) async fn run(
    destination: &Destination,
    mut imports: watch::Receiver<Option<Imports>>,
    mut problems: watch::Receiver<Problems>,
) {
    let namespaces = Api::<PartialObjectMeta<Namespace>>::all(destination.client.clone());
    let mut namespace_events = pin!(watcher(namespaces, watch_config()).backoff(WatchBackoff::default()));
    let client = &destination.client;
    let api = Api::<PartialObjectMeta<DynamicObject>>::all_with(client.clone(), &destination.import_resource());
    let selector = format!("{MANAGED_BY_LABEL}={FIELD_MANAGER}");
    let mut import_events = pin!(mirror::events(api, "ServiceImports", &selector));
    let api = Api::<PartialObjectMeta<EndpointSlice>>::all(client.clone());
    let selector = format!("{}={SLICE_CONTROLLER}", slice::MANAGED_BY_LABEL);
    let mut slice_events = pin!(mirror::events(api, "the EndpointSlices of imports", &selector));
    let mut resyncs = pin!(request::resyncs(client));
    let mut jobs = FuturesUnordered::new();
    let mut writer = Writer::new();
    let mut log = FailureLog::default();
    loop {
        // Both are read before each job, so that no job writes what is outdated already.
        writer.follow_imports(imports.borrow_and_update().clone());
        writer.follow_problems(problems.borrow_and_update().clone());
        while let Some(job) = writer.next_job(Instant::now()) {
            jobs.push(job.run(destination));
        }
        let retry_at = writer.queue.next_retry().filter(|_| writer.is_ready());
        tokio::select! {
            changed = imports.changed() => if changed.is_err() { return },
            changed = problems.changed() => if changed.is_err() { return },
            Some(event) = namespace_events.next() => match event {
                Ok(event) => writer.namespaces.on_event(event).iter().for_each(|name| writer.on_new_namespace(name)),
                // The watch of all kinds has the same error, and reports it.
                Err(error) => tracing::debug!(reason = root_cause(&error), "the namespaces could not be watched"),
            },
            Some(event) = import_events.next() => writer.existing.on_import_event(event),
            Some(event) = slice_events.next() => writer.existing.on_slice_event(event),
            Some(owner) = resyncs.next(), if writer.existing.are_known() => writer.resync(owner),
            Some((job, result)) = jobs.next() => {
                let now = Instant::now();
                if let Err(failure) = &result && !failure.is_gone && log.admits(&failure.to_string(), now) {
                    tracing::warn!(reason = %failure, "the objects of an import could not be written; retrying");
                }
                writer.finish(job, &result, now);
            }
            () = sleep_until(retry_at) => {}
        }
    }
}

/// The writes for one import. It has what is known about the objects until it is finished.
struct Job {
    name: ServiceName,
    /// `None`: the objects are deleted.
    desired: Option<Desired>,
    written: Written,
}

impl Job {
    async fn run(mut self, destination: &Destination) -> (Self, Result<(), Failure>) {
        let result = match &self.desired {
            Some(desired) => self.written.write(destination, &self.name, desired).await,
            None => self.written.delete(destination, &self.name).await,
        };
        (self, result)
    }
}

/// Decides which imports are due.
struct Writer {
    imports: Imports,
    /// False while the compilation is partial.
    are_imports_known: bool,
    problems: Problems,
    namespaces: ActiveNamespaces,
    existing: Existing,
    /// True once `written` has the objects of earlier leaders.
    is_listed: bool,
    owner: Option<Value>,
    written: BTreeMap<ServiceName, Written>,
    queue: Queue<ServiceName>,
}

impl Writer {
    fn new() -> Self {
        Self {
            imports: Imports::default(),
            are_imports_known: false,
            problems: Problems::default(),
            namespaces: ActiveNamespaces::default(),
            existing: Existing::new(),
            is_listed: false,
            owner: None,
            written: BTreeMap::new(),
            queue: Queue::new(),
        }
    }

    fn is_ready(&self) -> bool {
        self.are_imports_known && self.is_listed && self.namespaces.are_known()
    }

    fn follow_imports(&mut self, imports: Option<Imports>) {
        // Most of the imports with which a term begins have their objects already.
        let priority = if self.are_imports_known { Priority::Change } else { Priority::Check };
        self.are_imports_known = imports.is_some();
        let Some(imports) = imports else { return };
        imports.slot_changes_since(&self.imports, Arc::ptr_eq).for_each(|(name, _)| self.queue.add(name, priority));
        self.imports = imports;
    }

    fn follow_problems(&mut self, problems: Problems) {
        problems.changes_since(&self.problems, Arc::eq).for_each(|(name, _)| self.queue.add(name, Priority::Change));
        self.problems = problems;
    }

    fn on_new_namespace(&mut self, namespace: &str) {
        // No name comes before "0".
        let Ok(first) = ServiceName::new(namespace, "0") else { return };
        for (name, _) in self.imports.slots_from(&first).take_while(|(name, _)| name.namespace() == namespace) {
            self.queue.add(name, Priority::Change);
        }
    }

    /// Makes the imports due whose objects others have touched.
    fn resync(&mut self, owner: Option<Value>) {
        self.owner = owner;
        self.is_listed = true;
        for (name, listed) in self.existing.take_touched() {
            // An import that is being written is touched again when its job ends.
            if self.queue.is_running(&name) {
                continue;
            }
            let mut written = self.written.remove(&name).unwrap_or_default();
            if written.compare(listed) {
                self.queue.add(&name, Priority::Check);
            }
            if !written.is_empty() {
                self.written.insert(name, written);
            }
        }
    }

    fn next_job(&mut self, now: Instant) -> Option<Job> {
        while self.is_ready() {
            let name = self.queue.pop(now)?;
            let written = self.written.remove(&name).unwrap_or_default();
            let Some(import) = self.imports.slot(&name) else { return Some(Job { name, desired: None, written }) };
            if let Some(uid) = self.namespaces.uid(name.namespace()) {
                let desired = Desired {
                    import: import.to_value(),
                    owner: self.owner.clone(),
                    namespace_uid: uid.to_owned(),
                    proxy_problem: self.problems.get(&name).cloned(),
                };
                return Some(Job { name, desired: Some(desired), written });
            }
            // The namespace does not exist, or Kubernetes is deleting it with its objects.
            self.queue.finish(&name);
        }
        None
    }

    fn finish(&mut self, job: Job, result: &Result<(), Failure>, now: Instant) {
        match result {
            Ok(()) => self.queue.finish(&job.name),
            Err(_) => self.queue.fail(&job.name, now),
        }
        // A watch that breaks never shows an object that is created and deleted before its next list.
        self.existing.touch(job.name.clone());
        if !job.written.is_empty() {
            self.written.insert(job.name, job.written);
        }
    }
}

#[cfg(test)]
mod tests {
    use kube::runtime::watcher::Event;
    use serde_json::json;

    use super::*;
    use crate::service_imports::fixtures::{cluster_set_ip, imports, name};

    #[test]
    fn the_imports_of_a_namespace_are_due_as_soon_as_it_is_created() {
        let now = Instant::now();
        let mut writer = Writer::new();
        let all = ["a/cart", "shop/0", "shop/cart", "shop-2/cart"].map(|name| (name, cluster_set_ip()));
        writer.follow_imports(Some(imports(all)));
        writer.resync(None);
        writer.namespaces.on_event(Event::<Namespace>::InitDone);
        assert!(writer.next_job(now).is_none());
        let shop: Namespace = serde_json::from_value(json!({ "metadata": { "name": "shop", "uid": "1" } })).unwrap();
        writer.namespaces.on_event(Event::Apply(shop)).iter().for_each(|name| writer.on_new_namespace(name));
        let due: Vec<_> = std::iter::from_fn(|| writer.next_job(now)).map(|job| job.name).collect();
        assert_eq!(due, [name("shop/0"), name("shop/cart")]);
    }
}
