//! Divides the memory of the node proxy among its pods, because the kernel would end the process with all of them.
//!
//! | | a pod | all pods | beyond it |
//! | --- | --- | --- | --- |
//! | budget | 64 MiB | a quarter of the container's limit | connections buffer less |
//! | ceiling | 512 MiB | half of that limit | the largest pod loses its connections |
//!
//! The budget is divided with max-min fairness: a pod may use what others leave, and always gets an equal part. Only Lua
//! states and the floors of connections take a pod beyond its budget. The other half of the limit is for what is not
//! counted, such as the configuration, the state of connections and the kernel's socket buffers.

use std::sync::{
    Arc, OnceLock, Weak,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use isthmus_http::memory::Budget;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The bytes that the connections of a pod may buffer before they are held back.
const POD_BUDGET: usize = 64 << 20;
/// Beyond this a pod loses all its connections, as it would with a sidecar at its memory limit.
pub(super) const POD_CEILING: usize = 8 * POD_BUDGET;
/// The memory is divided again when a pod has grown or shrunk by this much. So small requests take no lock.
const STEP: usize = 256 << 10;

/// Why a pod has lost its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Eviction {
    #[error("its connections held more than {} MiB and were closed; look for slow readers", POD_CEILING >> 20)]
    PodCeiling,
    #[error(
        "the node proxy was short of memory, and closed the connections of this pod because they held the most; \
             look for slow readers, or raise the proxy's memory limit"
    )]
    NodeCeiling,
}

/// The memory of one pod.
pub(super) struct PodMemory {
    pub(super) budget: Arc<Budget>,
    /// Its bytes when it last caused a division.
    reported: AtomicUsize,
    eviction: OnceLock<Eviction>,
    on_eviction: Notify,
}

impl Default for PodMemory {
    fn default() -> Self {
        Self {
            budget: Budget::new(POD_BUDGET),
            reported: AtomicUsize::new(0),
            eviction: OnceLock::new(),
            on_eviction: Notify::new(),
        }
    }
}

impl PodMemory {
    pub(super) fn eviction(&self) -> Option<Eviction> {
        self.eviction.get().copied()
    }

    pub(super) async fn until_evicted(&self) {
        let notified = self.on_eviction.notified();
        if self.eviction().is_none() {
            notified.await;
        }
    }

    fn evict(&self, reason: Eviction) {
        self.eviction.get_or_init(|| reason);
        self.on_eviction.notify_waiters();
    }
}

/// The memory of all pods.
pub(super) struct NodeMemory {
    budget: usize,
    ceiling: usize,
    pods: Mutex<Vec<Weak<PodMemory>>>,
}

impl NodeMemory {
    /// Without a limit of the container, only the limits of each pod apply.
    pub(super) fn new(container_limit: Option<usize>) -> Self {
        let limit = container_limit.unwrap_or(usize::MAX);
        Self { budget: limit / 4, ceiling: limit / 2, pods: Mutex::default() }
    }

    /// Counts a pod until it is dropped.
    pub(super) fn add(&self, pod: &Arc<PodMemory>) {
        self.pods.lock().push(Arc::downgrade(pod));
        self.divide();
    }

    /// Follows what a pod holds. Call it after the pod has run.
    pub(super) fn follow(&self, pod: &PodMemory) {
        let used = pod.budget.used();
        if used > POD_CEILING {
            pod.evict(Eviction::PodCeiling);
        }
        if used.abs_diff(pod.reported.load(Relaxed)) >= STEP {
            pod.reported.store(used, Relaxed);
            self.divide();
        }
    }

    fn divide(&self) {
        let mut all = self.pods.lock();
        all.retain(|pod| pod.strong_count() > 0);
        // An evicted pod is about to free its memory, so no other pod must go for it.
        let staying = all.iter().filter_map(Weak::upgrade).filter(|pod| pod.eviction().is_none());
        let mut pods: Vec<_> = staying.map(|pod| (pod.budget.used(), pod)).collect();
        pods.sort_unstable_by_key(|(used, _)| *used);
        let mut total: usize = pods.iter().map(|(used, _)| used).sum();
        while total > self.ceiling
            && let Some((used, largest)) = pods.pop()
        {
            largest.evict(Eviction::NodeCeiling);
            total -= used;
        }
        let share = fair_share(self.budget, pods.iter().map(|(used, _)| *used)).min(POD_BUDGET);
        for (_, pod) in pods.iter().filter(|(_, pod)| pod.budget.limit() != share) {
            pod.budget.set_limit(share);
        }
    }
}

/// Returns the most that a pod may hold: what the small pods leave of the budget, in equal parts for the others.
fn fair_share(budget: usize, ascending: impl ExactSizeIterator<Item = usize>) -> usize {
    let mut left = budget;
    let mut share = budget;
    for (pods, used) in (1..=ascending.len()).rev().zip(ascending) {
        share = left / pods;
        if used >= share {
            break;
        }
        left -= used;
    }
    share
}

#[cfg(test)]
mod tests {
    use isthmus_http::memory::{Charge, is_spent, within};

    use super::*;

    fn pod_with(node: &NodeMemory, mebibytes: usize) -> (Arc<PodMemory>, Charge) {
        let pod = Arc::<PodMemory>::default();
        node.add(&pod);
        let charge = within(&pod.budget, || Charge::new(mebibytes << 20));
        node.follow(&pod);
        (pod, charge)
    }

    #[test]
    fn large_pods_share_what_small_ones_leave() {
        for (used, share) in [([0, 0, 0], 90), ([10, 20, 30], 60), ([10, 50, 900], 40), ([30, 900, 900], 30)] {
            assert_eq!(fair_share(90, used.into_iter()), share, "{used:?}");
        }
    }

    #[test]
    fn only_large_pods_are_held_back_and_only_while_memory_is_short() {
        let node = NodeMemory::new(Some(400 << 20));
        let pods = [60, 60, 10].map(|size| pod_with(&node, size));
        assert_eq!(pods.each_ref().map(|(pod, _)| within(&pod.budget, is_spent)), [true, true, false]);
        let [(first, charge), second, _small] = pods;
        drop(charge);
        node.follow(&first);
        assert_eq!(second.0.budget.limit(), POD_BUDGET);
    }

    #[test]
    fn only_the_largest_pod_is_evicted_whichever_has_grown() {
        let node = NodeMemory::new(Some(400 << 20));
        let pods = [120, 70, 20, 20].map(|size| pod_with(&node, size));
        assert_eq!(pods.map(|(pod, _)| pod.eviction()), [Some(Eviction::NodeCeiling), None, None, None]);
    }
}
