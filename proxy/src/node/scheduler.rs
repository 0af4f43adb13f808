//! The worker threads, each of which many pods share.
//!
//! All tasks of a pod on a thread are in one `LocalSet`. The thread polls the sets in turns, so it knows how much time and
//! memory each pod takes, and ends all that a pod has by dropping its set.

mod queue;

use std::{
    collections::HashMap,
    future::poll_fn,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::{Duration, Instant},
};

use futures_util::{future::LocalBoxFuture, task::AtomicWaker};
use isthmus_http::{memory, task};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    task::LocalSet,
};

use self::queue::FairQueue;
use super::memory::{NodeMemory, PodMemory};

/// After this time a pod's turn ends, and the thread looks for I/O, because a pod that has just got a request may be next.
const TIME_SLICE: Duration = Duration::from_micros(100);

/// What one pod takes of all its threads.
#[derive(Default)]
pub(super) struct Account {
    nanoseconds: AtomicU64,
    passed_over: AtomicU64,
    pub(super) memory: Arc<PodMemory>,
}

impl Account {
    /// Returns the time of its turns.
    pub(super) fn time(&self) -> Duration {
        Duration::from_nanos(self.nanoseconds.load(Ordering::Relaxed))
    }

    /// Returns how often it still had work after a turn, and another pod came first.
    pub(super) fn passed_over(&self) -> u64 {
        self.passed_over.load(Ordering::Relaxed)
    }
}

/// Makes, on its thread, the task whose end ends all tasks of the pod there.
pub(super) type Work = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// The share of one pod that one thread gets.
struct Job {
    work: Work,
    account: Arc<Account>,
    /// It is dropped after the last task of the job.
    ended: oneshot::Sender<()>,
}

/// The threads. They end when this is dropped.
pub(super) struct Scheduler {
    threads: Vec<Thread>,
    memory: Arc<NodeMemory>,
}

struct Thread {
    jobs: mpsc::UnboundedSender<Job>,
    pods: Arc<AtomicUsize>,
}

impl Scheduler {
    pub(super) fn start(threads: usize, memory_limit: Option<usize>) -> io::Result<Self> {
        let memory = Arc::new(NodeMemory::new(memory_limit));
        let start = |number| {
            let (jobs, received) = mpsc::unbounded_channel();
            let pods = Arc::<AtomicUsize>::default();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let count = Arc::clone(&pods);
            let memory = Arc::clone(&memory);
            let thread = std::thread::Builder::new().name(format!("worker-{number}"));
            thread.spawn(move || runtime.block_on(Turns::new(count, memory).run(received)))?;
            Ok(Thread { jobs, pods })
        };
        let threads = (0..threads).map(start).collect::<io::Result<_>>()?;
        Ok(Self { threads, memory })
    }

    /// Gives each piece of work to another of the threads with the fewest pods. Each receiver ends with its piece.
    pub(super) fn run(&self, pieces: Vec<Work>, account: &Arc<Account>) -> Vec<oneshot::Receiver<()>> {
        self.memory.add(&account.memory);
        let mut threads: Vec<_> = self.threads.iter().collect();
        threads.sort_by_cached_key(|thread| thread.pods.load(Ordering::Relaxed));
        let run = |(work, thread): (Work, &Thread)| {
            let (ended, end) = oneshot::channel();
            thread.pods.fetch_add(1, Ordering::Relaxed);
            // If the thread is gone, the receiver ends at once.
            let _ = thread.jobs.send(Job { work, account: Arc::clone(account), ended });
            end
        };
        pieces.into_iter().zip(threads).map(run).collect()
    }
}

/// The pods that have been woken since the thread last looked.
#[derive(Default)]
struct Woken {
    pods: Mutex<Vec<u64>>,
    thread: AtomicWaker,
}

struct PodWaker {
    pod: u64,
    /// True from a wake until the next turn.
    is_woken: AtomicBool,
    woken: Arc<Woken>,
}

impl Wake for PodWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_woken.swap(true, Ordering::AcqRel) {
            self.woken.pods.lock().push(self.pod);
            self.woken.thread.wake();
        }
    }
}

/// A pod on a thread.
struct Running {
    tasks: LocalBoxFuture<'static, ()>,
    waker: Arc<PodWaker>,
    account: Arc<Account>,
    _ended: oneshot::Sender<()>,
}

/// The state of one thread.
struct Turns {
    pods: HashMap<u64, Running>,
    count: Arc<AtomicUsize>,
    memory: Arc<NodeMemory>,
    next_pod: u64,
    /// The pod of the last turn.
    last: u64,
    queue: FairQueue,
    woken: Arc<Woken>,
}

impl Turns {
    fn new(count: Arc<AtomicUsize>, memory: Arc<NodeMemory>) -> Self {
        Self {
            pods: HashMap::new(),
            count,
            memory,
            next_pod: 0,
            last: 0,
            queue: FairQueue::default(),
            woken: Arc::default(),
        }
    }

    async fn run(mut self, mut jobs: mpsc::UnboundedReceiver<Job>) {
        while poll_fn(|context| self.poll_work(&mut jobs, context)).await {
            let began = Instant::now();
            while self.take_turn() && began.elapsed() < TIME_SLICE {}
            if self.queue.has_work() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Is ready with true when a pod has work, and with false when the thread is to end.
    fn poll_work(&mut self, jobs: &mut mpsc::UnboundedReceiver<Job>, context: &mut Context<'_>) -> Poll<bool> {
        while let Poll::Ready(job) = jobs.poll_recv(context) {
            let Some(job) = job else { return Poll::Ready(false) };
            self.add(job);
        }
        self.woken.thread.register(context.waker());
        self.collect_woken();
        if !self.queue.has_work() {
            return Poll::Pending;
        }
        // The thread looks again after each turn, so a pod that wakes itself need not wake the thread.
        self.woken.thread.take();
        Poll::Ready(true)
    }

    fn collect_woken(&mut self) {
        self.woken.pods.lock().drain(..).for_each(|pod| self.queue.wake(pod));
    }

    fn add(&mut self, Job { work, account, ended }: Job) {
        let pod = self.next_pod;
        self.next_pod += 1;
        let memory = Arc::clone(&account.memory);
        let tasks = Box::pin(async move {
            let tasks = LocalSet::new();
            // This gives a turn to a pod that is evicted while all its connections are stalled.
            tasks.spawn_local(async move { memory.until_evicted().await });
            // As a task, it cannot end the thread by a panic.
            let main = async move { task::spawn(async move { work().await }).await };
            let _ = task::in_slices(TIME_SLICE, tasks.run_until(main)).await;
        });
        let waker = Arc::new(PodWaker { pod, is_woken: AtomicBool::new(true), woken: Arc::clone(&self.woken) });
        self.pods.insert(pod, Running { tasks, waker, account, _ended: ended });
        self.queue.add(pod);
    }

    /// Runs the next pod. Returns false if no pod has work.
    fn take_turn(&mut self) -> bool {
        let Some(pod) = self.queue.next_turn() else { return false };
        let last = std::mem::replace(&mut self.last, pod);
        if let Some(waiting) = self.pods.get(&last).filter(|_| last != pod && self.queue.is_waiting(last)) {
            waiting.account.passed_over.fetch_add(1, Ordering::Relaxed);
        }
        let Some(running) = self.pods.get_mut(&pod) else { return true };
        running.waker.is_woken.swap(false, Ordering::AcqRel);
        let waker = Waker::from(Arc::clone(&running.waker));
        let began = Instant::now();
        let polled = memory::within(&running.account.memory.budget, || {
            running.tasks.as_mut().poll(&mut Context::from_waker(&waker))
        });
        let turn = began.elapsed();
        running.account.nanoseconds.fetch_add(turn.as_nanos().try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
        self.queue.charge(pod, turn);
        self.memory.follow(&running.account.memory);
        if polled.is_ready() || running.account.memory.eviction().is_some() {
            self.remove(pod);
        }
        self.collect_woken();
        true
    }

    fn remove(&mut self, pod: u64) {
        self.queue.remove(pod);
        self.count.fetch_sub(1, Ordering::Relaxed);
        if let Some(running) = self.pods.remove(&pod) {
            memory::within(&running.account.memory.budget, || drop(running.tasks));
            self.memory.follow(&running.account.memory);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::node::memory::{Eviction, POD_CEILING};

    fn work<F: Future<Output = ()> + 'static>(make: impl FnOnce() -> F + Send + 'static) -> Vec<Work> {
        vec![Box::new(|| make().boxed_local())]
    }

    #[tokio::test]
    async fn a_pod_that_never_rests_does_not_stop_its_neighbour_and_its_tasks_end_with_it() {
        let scheduler = Scheduler::start(1, None).unwrap();
        let busy = Arc::<Account>::default();
        let (stop, stopped) = oneshot::channel::<()>();
        let (task_guard, task_end) = oneshot::channel::<()>();
        let spin = async move {
            let _guard = task_guard;
            poll_fn(|context| {
                context.waker().wake_by_ref();
                Poll::<()>::Pending
            })
            .await;
        };
        let main = || async move {
            task::spawn(spin);
            let _ = stopped.await;
        };
        let busy_end = scheduler.run(work(main), &busy).remove(0);

        let (answer, answered) = oneshot::channel();
        let quiet = || async move {
            // A timer fires only if the thread looks for I/O.
            tokio::time::sleep(Duration::from_millis(1)).await;
            answer.send(()).unwrap();
        };
        scheduler.run(work(quiet), &Arc::default());
        answered.await.unwrap();

        drop(stop);
        assert!(busy_end.await.is_err() && task_end.await.is_err());
        assert!(busy.time() > Duration::ZERO);
    }

    #[tokio::test]
    async fn a_pod_beyond_the_ceiling_loses_its_tasks() {
        let scheduler = Scheduler::start(1, None).unwrap();
        let account = Arc::<Account>::default();
        let hoard = || async {
            let _charge = memory::Charge::new(POD_CEILING + 1);
            std::future::pending::<()>().await;
        };
        assert!(scheduler.run(work(hoard), &account).remove(0).await.is_err());
        assert_eq!(account.memory.eviction(), Some(Eviction::PodCeiling));
        assert_eq!(account.memory.budget.used(), 0);
    }

    #[tokio::test]
    async fn a_panic_ends_only_its_pod() {
        let scheduler = Scheduler::start(1, None).unwrap();
        let end = scheduler.run(work(|| async { panic!("as the test wants") }), &Arc::default()).remove(0);
        assert!(end.await.is_err());
        let (answer, answered) = oneshot::channel();
        scheduler.run(work(|| async move { answer.send(()).unwrap() }), &Arc::default());
        answered.await.unwrap();
    }

    #[tokio::test]
    async fn a_stalled_pod_makes_room_for_a_smaller_one_on_another_thread() {
        let scheduler = Scheduler::start(2, Some(200 << 20)).unwrap();
        let hold = async |account: &Arc<Account>, bytes: usize| {
            let (holds, is_held) = oneshot::channel();
            let hoard = move || async move {
                let _charge = memory::Charge::new(bytes);
                holds.send(()).unwrap();
                std::future::pending::<()>().await;
            };
            let ends = scheduler.run(work(hoard), account);
            is_held.await.unwrap();
            ends
        };
        let large = Arc::default();
        let small = Arc::default();
        let large_end = hold(&large, 90 << 20).await.remove(0);
        hold(&small, 20 << 20).await;
        assert!(large_end.await.is_err());
        assert_eq!([large, small].map(|account| account.memory.budget.used()), [0, 20 << 20]);
    }
}
