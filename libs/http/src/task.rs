//! Spawns the tasks of a thread, and gives them time slices where several pods share it.
//!
//! Tokio runs up to 61 tasks of a `LocalSet` before it returns, however long they take. Beside 32 downloads that is many
//! milliseconds, for which a neighbour would wait at each step of a request. So a task that finds its slice spent takes a
//! ticket, and the next slices serve the tickets in order.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::poll_fn,
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll, Waker, ready},
    time::{Duration, Instant},
};

use tokio::task::JoinHandle;

thread_local! {
    static CURRENT: RefCell<Option<Rc<Slices>>> = const { RefCell::new(None) };
}

/// Spawns a task on this thread. Under [`in_slices`], it runs only within the slices.
///
/// # Panics
/// Outside a `LocalSet` and a local runtime.
#[inline]
#[expect(clippy::disallowed_methods, reason = "this is its replacement")]
pub fn spawn<F: Future + 'static>(future: F) -> JoinHandle<F::Output> {
    // If anything came before the allocation, the compiler would copy the future once more.
    let future = Box::pin(future);
    let place = CURRENT.with_borrow(Option::clone).map(|slices| Place { slices, ticket: None });
    tokio::task::spawn_local(Task { future, place })
}

/// Runs a `LocalSet` so that each poll returns once the tasks of [`spawn`] have taken `length`.
///
/// A slice has room for at least one task, and does not interrupt it.
pub async fn in_slices<F: Future>(length: Duration, tasks: F) -> F::Output {
    let slices = Rc::<Slices>::default();
    let mut tasks = pin!(tasks);
    poll_fn(|context| {
        slices.end.set(Some(Instant::now() + length));
        slices.call_next();
        let outer = CURRENT.replace(Some(Rc::clone(&slices)));
        let polled = tasks.as_mut().poll(context);
        CURRENT.set(outer);
        if !slices.waiting.borrow().is_empty() {
            context.waker().wake_by_ref();
        }
        polled
    })
    .await
}

/// What the tasks of one set share.
#[derive(Default)]
struct Slices {
    /// The end of the current slice. `None`: it is spent.
    end: Cell<Option<Instant>>,
    /// The tasks that have work, by ticket.
    waiting: RefCell<BTreeMap<u64, Waker>>,
}

impl Slices {
    /// Wakes only the first in line. Waking all of them for each slice would cost the square of their number.
    fn call_next(&self) {
        if let Some((_, waker)) = self.waiting.borrow().first_key_value() {
            waker.wake_by_ref();
        }
    }

    fn end_or_call_next(&self) {
        if self.end.get().is_some_and(|end| Instant::now() < end) {
            self.call_next();
        } else {
            self.end.set(None);
        }
    }
}

/// A task's place in the line.
struct Place {
    slices: Rc<Slices>,
    ticket: Option<u64>,
}

impl Place {
    /// Is ready if the slice has time left and no other task has waited longer.
    fn poll_turn(&mut self, context: &Context<'_>) -> Poll<()> {
        let mut waiting = self.slices.waiting.borrow_mut();
        let first = waiting.first_key_value().map(|(ticket, _)| *ticket);
        if self.slices.end.get().is_some() && first == self.ticket {
            waiting.pop_first();
            self.ticket = None;
            return Poll::Ready(());
        }
        let next = || waiting.last_key_value().map_or(0, |(last, _)| last + 1);
        let ticket = *self.ticket.get_or_insert_with(next);
        waiting.insert(ticket, context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.slices.waiting.borrow_mut().remove(&ticket);
        }
    }
}

struct Task<T> {
    /// Tokio copies all of a task several times when it starts and ends, and a connection's future has many KiB.
    future: Pin<Box<dyn Future<Output = T>>>,
    place: Option<Place>,
}

impl<T> Future for Task<T> {
    type Output = T;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        if let Some(place) = &mut self.place {
            ready!(place.poll_turn(context));
        }
        let polled = self.future.as_mut().poll(context);
        if let Some(place) = &self.place {
            place.slices.end_or_call_next();
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::LocalSet;

    use super::*;

    /// Starts tasks that always have work, and returns the numbers of those that ran in each of 1,000 slices.
    /// `after_first` gets the tasks after the first slice.
    fn run(length: Duration, tasks: usize, after_first: impl FnOnce(&[JoinHandle<()>])) -> Vec<Vec<usize>> {
        let ran = Rc::<RefCell<Vec<usize>>>::default();
        let handles = RefCell::new(vec![]);
        let start = |number| {
            let ran = Rc::clone(&ran);
            spawn(poll_fn(move |context| {
                ran.borrow_mut().push(number);
                context.waker().wake_by_ref();
                Poll::Pending
            }))
        };
        let main = async {
            handles.borrow_mut().extend((0..tasks).map(start));
            std::future::pending::<()>().await;
        };
        let set = LocalSet::new();
        let mut sliced = pin!(in_slices(length, set.run_until(main)));
        let mut slice = || {
            assert!(sliced.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            ran.take()
        };
        let mut slices = vec![slice()];
        after_first(&handles.borrow());
        slices.extend((1..1000).map(|_| slice()));
        slices
    }

    #[test]
    fn a_spent_slice_runs_no_further_task_and_none_is_passed_over() {
        for tasks in [1, 2, 60, 61, 122, 200] {
            let slices = run(Duration::ZERO, tasks, |_| {});
            assert!(slices.iter().all(|ran| ran.len() <= 1));
            let order = slices.concat();
            assert!(order.len() > 990, "{tasks} tasks used only {} slices", order.len());
            assert!(order.iter().enumerate().all(|(turn, number)| turn % tasks == *number), "{order:?}");
        }
    }

    #[test]
    fn a_long_slice_has_room_for_all() {
        assert!(run(Duration::from_secs(1000), 3, |_| {})[0].starts_with(&[0, 1, 2]));
    }

    #[test]
    fn an_aborted_task_does_not_hold_up_the_line() {
        let order = run(Duration::ZERO, 3, |tasks| tasks[1].abort()).concat();
        assert!(order.starts_with(&[0, 2, 0, 2]), "{order:?}");
    }
}
