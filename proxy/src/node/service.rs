//! The main task of a node proxy: it follows the feed and the agent, and starts and ends the instances.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use isthmus_mesh::model::{NodePod, Resource};
use isthmus_runtime::{
    drain::Drain,
    feed::{Update, Updates},
};
use isthmus_wire::node::Add;
use tokio::{
    sync::{mpsc, watch},
    task::{self, JoinSet},
    time::Instant,
};

use super::{
    distribution::Distribution,
    instance::{Instance, Node, Subscription},
    link::{Command, Notice, Order},
    listeners::Listeners,
    status::{Status, Statuses},
};
use crate::tasks::control_client::{MAX_STAGED, RELEASE_INTERVAL};

/// The ends of the channels to an instance.
struct Handle {
    task: task::Id,
    status: Arc<Status>,
    orders: watch::Sender<Order>,
    pod: watch::Sender<Option<Arc<NodePod>>>,
}

/// The node's feed, and what it has said.
pub(super) struct Feed {
    updates: Updates,
    pub(super) distribution: Distribution,
    /// The ambient pods, by UID.
    pods: HashMap<String, Arc<NodePod>>,
    /// The changes of pods since the feed was last complete. `None`: the pod is not ambient. Control sends the policies of
    /// a namespace with its first pod on this node, so a pod must not start before the rest of its update has arrived.
    staged_pods: HashMap<String, Option<Arc<NodePod>>>,
    /// When the first messages of a large change are published without the others.
    staged_until: Option<Instant>,
}

impl Feed {
    pub(super) fn new(updates: Updates, distribution: Distribution) -> Self {
        Self { updates, distribution, pods: HashMap::new(), staged_pods: HashMap::new(), staged_until: None }
    }

    /// Follows the feed until it has been complete.
    pub(super) async fn until_complete(&mut self) {
        while let Some(update) = self.updates.next().await {
            let is_complete = update.complete;
            self.apply(update);
            if is_complete {
                return;
            }
        }
    }

    /// Applies an update, and returns the ambient pods that have changed.
    fn apply(&mut self, update: Update) -> Vec<Arc<NodePod>> {
        let Update { mut upserts, mut removals, complete, ack, .. } = update;
        for upsert in upserts.extract_if(.., |upsert| upsert.key.starts_with(NodePod::KEY_PREFIX)) {
            let Resource::NodePod(pod) = upsert.resource else { continue };
            let pod = Arc::<NodePod>::from(pod);
            self.staged_pods.insert(pod.uid.clone(), pod.ambient().is_some().then_some(pod));
        }
        for key in removals.extract_if(.., |key| key.starts_with(NodePod::KEY_PREFIX)) {
            self.staged_pods.insert(key.rsplit('/').next().unwrap_or(&key).to_owned(), None);
        }
        self.distribution.stage_further(self.updates.further());
        self.distribution.stage(upserts, &removals, complete);
        let changed = if complete {
            self.publish(true);
            self.take_staged_pods()
        } else {
            self.staged_until.get_or_insert_with(|| Instant::now() + MAX_STAGED);
            vec![]
        };
        ack.accept();
        changed
    }

    fn take_staged_pods(&mut self) -> Vec<Arc<NodePod>> {
        let mut changed = vec![];
        for (uid, pod) in self.staged_pods.drain() {
            changed.extend(pod.clone());
            match pod {
                Some(pod) => self.pods.insert(uid, pod),
                None => self.pods.remove(&uid),
            };
        }
        changed
    }

    fn publish(&mut self, is_complete: bool) {
        self.staged_until = None;
        self.distribution.publish(is_complete);
    }
}

/// The state of the main task.
pub(super) struct Service {
    node: Arc<Node>,
    feed: Feed,
    statuses: Statuses,
    /// By the id that the agent has given.
    instances: BTreeMap<u64, Handle>,
    tasks: JoinSet<()>,
}

impl Service {
    pub(super) fn new(node: Node, feed: Feed, statuses: Statuses) -> Self {
        Self { node: Arc::new(node), feed, statuses, instances: BTreeMap::new(), tasks: JoinSet::new() }
    }

    /// Runs until the process drains and has no instance left. A drain takes no pod from it: only the agent does.
    pub(super) async fn run(
        mut self,
        mut commands: mpsc::UnboundedReceiver<Command>,
        mut subscriptions: mpsc::UnboundedReceiver<Subscription>,
        drain: &Drain,
    ) {
        // The first tick is not at once, because the agent has yet to say which saved pods still exist.
        let mut releases = tokio::time::interval_at(Instant::now() + RELEASE_INTERVAL, RELEASE_INTERVAL);
        loop {
            let staged_until = self.feed.staged_until;
            tokio::select! {
                Some(update) = self.feed.updates.next() => self.update(update),
                () = tokio::time::sleep_until(staged_until.unwrap_or_else(Instant::now)), if staged_until.is_some() => {
                    self.feed.publish(false);
                }
                Some(command) = commands.recv() => match command {
                    Command::Add(add, listeners) => self.add(add, listeners),
                    Command::Order { id, order } => self.order(id, order),
                },
                Some(subscription) = subscriptions.recv() => match subscription {
                    Subscription::Begin(shared, deliveries) => self.feed.distribution.subscribe(shared, deliveries),
                    Subscription::Relabel(workload) => self.feed.distribution.follow_labels(workload),
                    Subscription::End(workload) => self.feed.distribution.unsubscribe(workload),
                },
                Some(ended) = self.tasks.join_next_with_id() => self.forget(ended.map_or_else(|error| error.id(), |(id, ())| id)),
                _ = releases.tick() => {
                    self.feed.distribution.release_unused();
                    self.remove_unused_state();
                }
                () = drain.draining(), if self.instances.is_empty() => return,
                () = drain.closed() => return,
            }
        }
    }

    fn update(&mut self, update: Update) {
        for pod in self.feed.apply(update) {
            for instance in self.instances.values().filter(|instance| instance.status.uid == pod.uid) {
                instance.pod.send_replace(Some(Arc::clone(&pod)));
            }
        }
    }

    fn add(&mut self, add: Add, listeners: Listeners) {
        let id = add.id;
        let status = Arc::new(Status { uid: add.pod_uid.clone(), ..Status::default() });
        let orders = watch::Sender::new(Order::Serve);
        let pod = watch::Sender::new(self.feed.pods.get(&add.pod_uid).cloned());
        let instance = Instance {
            node: Arc::clone(&self.node),
            add,
            status: Arc::clone(&status),
            orders: orders.subscribe(),
            pod: pod.subscribe(),
        };
        let task = self.tasks.spawn(instance.run(listeners)).id();
        self.statuses.add(Arc::clone(&status));
        if let Some(replaced) = self.instances.insert(id, Handle { task, status, orders, pod }) {
            // The agent has removed that instance and added it again at once.
            self.statuses.remove(&replaced.status);
        }
    }

    fn order(&self, id: u64, order: Order) {
        if let Some(instance) = self.instances.get(&id) {
            instance.orders.send_modify(|current| *current = order.max(*current));
        }
    }

    fn forget(&mut self, task: task::Id) {
        for (id, instance) in self.instances.extract_if(.., |_, instance| instance.task == task) {
            self.statuses.remove(&instance.status);
            let _ = self.node.agent.send(Notice::Idle(id));
        }
    }

    /// Deletes the keys of the pods that this proxy no longer serves.
    fn remove_unused_state(&self) {
        let served: BTreeSet<_> = self.instances.values().map(|instance| instance.status.uid.as_str()).collect();
        // The directory does not exist before the first pod.
        for entry in std::fs::read_dir(self.node.config.pods_dir()).into_iter().flatten().flatten() {
            let uid = entry.file_name();
            let is_used = uid.to_str().is_some_and(|uid| served.contains(uid) || self.feed.pods.contains_key(uid));
            if !is_used && let Err(error) = std::fs::remove_dir_all(entry.path()) {
                tracing::warn!(%error, path = %entry.path().display(), "cannot delete the state of a pod that is gone");
            }
        }
    }
}
