//! A function on a stack of its own, which can be suspended from any depth.
//!
//! A coroutine of Lua cannot yield from within `table.sort`, a pattern or mlua's hook. A fiber can. Those callbacks must be
//! `'static`, so they reach the fiber through a pointer, and that takes an unsafe block.

use std::{
    cell::Cell,
    ptr::NonNull,
    rc::Rc,
    sync::atomic::{AtomicUsize, Ordering},
};

use corosensei::{Coroutine, CoroutineResult, Yielder, stack::DefaultStack};

use crate::{
    host::Wait,
    limits::{MAX_STACKS, STACK_SIZE},
};

static STACKS: AtomicUsize = AtomicUsize::new(0);

/// What must complete before a suspended fiber goes on. It is polled on the thread's own stack.
pub(crate) type Suspension = Wait<'static, ()>;

/// The memory of a fiber, which the next one uses again.
pub(crate) struct Stack {
    memory: DefaultStack,
    counted: Counted,
}

impl Stack {
    /// `None`: the process has too many stacks, or no address space.
    pub(crate) fn new() -> Option<Self> {
        let counted = Counted::new()?;
        Some(Self { memory: DefaultStack::new(STACK_SIZE).ok()?, counted })
    }
}

/// One of the [`MAX_STACKS`].
struct Counted(());

impl Counted {
    fn new() -> Option<Self> {
        let count_up = |count| (count < MAX_STACKS).then_some(count + 1);
        STACKS.try_update(Ordering::Relaxed, Ordering::Relaxed, count_up).ok()?;
        Some(Self(()))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        STACKS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Suspends the fiber that was created with it.
#[derive(Default)]
pub(crate) struct Suspender {
    /// It is set exactly while code runs on that fiber.
    yielder: Cell<Option<NonNull<Yielder<(), Suspension>>>>,
    /// The address at which the stack of that fiber begins.
    base: Cell<usize>,
}

impl Suspender {
    /// Returns once the fiber is resumed. Outside the fiber it returns at once.
    pub(crate) fn suspend(&self, until: Suspension) {
        let Some(yielder) = self.yielder.take() else { return };
        #[allow(unsafe_code, reason = "a callback of Lua cannot borrow from the function of the fiber")]
        // SAFETY: The pointer is set from the reference that the function of the fiber gets, and `Entered` removes it when
        // that function returns or unwinds, so the referent is alive. The pointer is also absent while the fiber is suspended,
        // so this call is on the fiber's own stack. `Suspender` is neither `Send` nor `Sync`.
        unsafe { yielder.as_ref() }.suspend(until);
        self.yielder.set(Some(yielder));
    }

    /// Returns how many bytes of the fiber's stack are in use.
    pub(crate) fn depth(&self) -> usize {
        if self.yielder.get().is_some() { self.base.get().saturating_sub(stack_pointer()) } else { 0 }
    }
}

fn stack_pointer() -> usize {
    let marker = 0_u8;
    std::ptr::from_ref(std::hint::black_box(&marker)).addr()
}

/// Removes the pointer from a [`Suspender`] when the function of the fiber ends.
struct Entered(Rc<Suspender>);

impl Drop for Entered {
    fn drop(&mut self) {
        self.0.yielder.set(None);
    }
}

/// A function that has not returned yet, or its stack.
pub(crate) struct Fiber<T: 'static> {
    coroutine: Coroutine<(), Suspension, T>,
    counted: Counted,
}

/// Where a fiber has stopped.
pub(crate) enum Progress<T> {
    Suspended(Suspension),
    Returned(T),
}

impl<T> Fiber<T> {
    pub(crate) fn new(stack: Stack, suspender: Rc<Suspender>, function: impl FnOnce() -> T + 'static) -> Self {
        let coroutine = Coroutine::with_stack(stack.memory, move |yielder, ()| {
            suspender.base.set(stack_pointer());
            suspender.yielder.set(Some(NonNull::from(yielder)));
            let _entered = Entered(suspender);
            function()
        });
        Self { coroutine, counted: stack.counted }
    }

    /// Runs the function until it is suspended or returns. It must not have returned before.
    pub(crate) fn resume(&mut self) -> Progress<T> {
        match self.coroutine.resume(()) {
            CoroutineResult::Yield(suspension) => Progress::Suspended(suspension),
            CoroutineResult::Return(result) => Progress::Returned(result),
        }
    }

    pub(crate) fn has_returned(&self) -> bool {
        self.coroutine.done()
    }

    /// Returns the stack of a function that has returned.
    pub(crate) fn into_stack(self) -> Stack {
        Stack { memory: self.coroutine.into_stack(), counted: self.counted }
    }
}
