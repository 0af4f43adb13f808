//! Decides which pod of a thread runs next: of those that have work, the one that has had the least time.
//!
//! So a quiet pod waits for at most one turn of a busy neighbour, busy pods get equal shares, and a pod that is alone gets
//! the whole thread. Linux divides a core in the same way.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

/// The pods of a thread, by a number.
#[derive(Default)]
pub(super) struct FairQueue {
    /// The time that each pod counts as having had.
    used: HashMap<u64, Duration>,
    ready: BTreeSet<(Duration, u64)>,
    /// The time that the pod of the last turn had before that turn. It never falls.
    floor: Duration,
}

impl FairQueue {
    pub(super) fn add(&mut self, pod: u64) {
        self.used.insert(pod, self.floor);
        self.wake(pod);
    }

    pub(super) fn remove(&mut self, pod: u64) {
        if let Some(used) = self.used.remove(&pod) {
            self.ready.remove(&(used, pod));
        }
    }

    /// Takes note that a pod has work.
    pub(super) fn wake(&mut self, pod: u64) {
        let Some(used) = self.used.get_mut(&pod) else { return };
        // A pod saves no time while it is idle. It could otherwise hold the thread for as long as it has slept.
        *used = self.floor.max(*used);
        self.ready.insert((*used, pod));
    }

    pub(super) fn has_work(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Returns true if a pod has work and waits for its turn.
    pub(super) fn is_waiting(&self, pod: u64) -> bool {
        self.used.get(&pod).is_some_and(|used| self.ready.contains(&(*used, pod)))
    }

    /// Returns the pod whose turn it is. [`Self::charge`] must follow before that pod is woken again.
    pub(super) fn next_turn(&mut self) -> Option<u64> {
        let (used, pod) = self.ready.pop_first()?;
        self.floor = used;
        Some(pod)
    }

    pub(super) fn charge(&mut self, pod: u64, turn: Duration) {
        if let Some(used) = self.used.get_mut(&pod) {
            *used += turn;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Runs pods that always have work, and whose turns take as many milliseconds as their number. Returns the time of each.
    fn run(queue: &mut FairQueue, turns: usize) -> HashMap<u64, u64> {
        let mut time = HashMap::new();
        for _ in 0..turns {
            let pod = queue.next_turn().unwrap();
            queue.charge(pod, MS * u32::try_from(pod).unwrap());
            queue.wake(pod);
            *time.entry(pod).or_default() += pod;
        }
        time
    }

    #[test]
    fn busy_pods_get_equal_shares_however_long_their_turns_are() {
        let mut queue = FairQueue::default();
        queue.add(1);
        queue.add(20);
        let time = run(&mut queue, 2100);
        assert!(time[&1].abs_diff(time[&20]) <= 20, "{time:?}");
    }

    #[test]
    fn a_quiet_pod_comes_next_and_has_saved_nothing() {
        let mut queue = FairQueue::default();
        queue.add(1);
        assert_eq!(queue.next_turn(), Some(1));
        queue.add(2);
        run(&mut queue, 1000);
        queue.wake(1);
        assert_eq!(run(&mut queue, 1), HashMap::from([(1, 1)]));
        let time = run(&mut queue, 30);
        assert!(time[&1].abs_diff(time[&2]) <= 2, "{time:?}");
    }

    #[test]
    fn a_removed_pod_gets_no_turn_and_cannot_be_woken() {
        let mut queue = FairQueue::default();
        queue.add(1);
        queue.remove(1);
        queue.wake(1);
        assert_eq!(queue.next_turn(), None);
    }
}
