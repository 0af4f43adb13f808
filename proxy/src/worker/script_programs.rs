//! The compiled scripts of one worker, and what their runs share.

use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    rc::Rc,
    sync::Arc,
};

use isthmus_lua::{Engine, Program};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, watch};

use crate::clock::now;

/// Asynchronous calls that are open at once.
const MAX_DETACHED_CALLS: usize = 256;
/// Lines that the scripts of a worker may log in a second.
const MAX_LINES: u32 = 100;

pub(crate) struct Programs {
    engine: Rc<Engine>,
    /// By the address of their source. A program keeps its source, so no other source can get that address.
    compiled: RefCell<HashMap<usize, Rc<Program>>>,
    turn: Mutex<()>,
    detached_calls: Arc<Semaphore>,
    /// The second in which the last line was logged, and the lines of that second.
    lines: Cell<(u64, u32)>,
}

impl Programs {
    /// Starts a task that drops all programs whenever the filters change.
    pub(crate) fn start(mut changes: watch::Receiver<()>) -> Rc<Self> {
        let programs = Rc::new(Self {
            engine: Rc::default(),
            compiled: RefCell::default(),
            turn: Mutex::new(()),
            detached_calls: Arc::new(Semaphore::new(MAX_DETACHED_CALLS)),
            lines: Cell::default(),
        });
        let own = Rc::downgrade(&programs);
        tokio::task::spawn_local(async move {
            while changes.changed().await.is_ok()
                && let Some(programs) = own.upgrade()
            {
                programs.compiled.take();
            }
        });
        programs
    }

    pub(crate) fn program(&self, source: &Arc<str>) -> Rc<Program> {
        let mut compiled = self.compiled.borrow_mut();
        let program = compiled.entry(source.as_ptr().addr());
        Rc::clone(program.or_insert_with(|| Program::new(&self.engine, Arc::clone(source))))
    }

    /// Waits until a script that has used up its time slice may go on. Such scripts queue, and the worker does all its other
    /// work between any two slices. So a hundred endless scripts delay other requests no more than one does.
    pub(crate) async fn wait_for_turn(&self) {
        let _turn = self.turn.lock().await;
        tokio::task::yield_now().await;
    }

    /// `None`: too many asynchronous calls are open.
    pub(crate) fn detached_call(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.detached_calls).try_acquire_owned().ok()
    }

    /// Counts a line of the log. Returns false if this second has had too many.
    pub(crate) fn may_log(&self) -> bool {
        let second = now().as_secs();
        let (last, lines) = self.lines.get();
        let lines = if last == second { lines.saturating_add(1) } else { 1 };
        self.lines.set((second, lines));
        if lines == MAX_LINES + 1 {
            tracing::warn!(limit = MAX_LINES, "scripts log too many lines, so the others of this second are dropped");
        }
        lines <= MAX_LINES
    }
}
