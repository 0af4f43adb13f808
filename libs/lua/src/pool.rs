//! The Lua states of one script on one thread, and their memory.
//!
//! A stateful script has one state. Any other script gets a further state while all that it has are computing. Each script
//! has a budget of its own, so that its mistakes leave the other scripts their memory.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use tokio::sync::Mutex;

use crate::{
    failure::Failure,
    fiber::Stack,
    host::LogLevel,
    instance::Instance,
    limits::{BUDGETS_PER_ENGINE, MAX_GARBAGE, MAX_IDLE_STATES, MAX_STATES, MEMORY_FLOOR, RUNS_PER_BUDGET, STACK_COST},
    run::Run,
};

const STATE_REPLACED: &[u8] = b"the variables of the script take too much memory, and are reset; limit what it keeps";

/// The memory of all scripts of an engine.
#[derive(Default)]
pub(crate) struct Total {
    /// The bytes of all states beyond their floors.
    pub(crate) counted: Cell<usize>,
    /// All bytes of all states.
    pub(crate) footprint: Cell<usize>,
    pub(crate) meter: Option<Box<dyn Fn(usize)>>,
}

/// The memory of one script.
struct Account {
    total: Rc<Total>,
    counted: Cell<usize>,
    /// The highest memory limit that a run has had. The limit may differ between ports.
    run_limit: Cell<usize>,
}

pub(crate) struct Pool {
    account: Rc<Account>,
    is_stateful: bool,
    /// The states for new runs. A state that was removed lives on until its runs have ended.
    states: RefCell<Vec<Rc<State>>>,
    /// While memory is scarce, only the run that holds this goes on in a large state. Together, all would run out of it.
    pub(crate) growth: Mutex<()>,
}

impl Pool {
    pub(crate) fn new(total: &Rc<Total>, is_stateful: bool) -> Self {
        let account = Rc::new(Account { total: Rc::clone(total), counted: Cell::new(0), run_limit: Cell::new(0) });
        Self { account, is_stateful, states: RefCell::default(), growth: Mutex::new(()) }
    }

    /// Returns the state in which a new run takes place.
    pub(crate) fn state_for(&self, run: &Run) -> Result<Rc<State>, Failure> {
        self.account.run_limit.set(self.account.run_limit.get().max(run.limits.memory));
        let mut states = self.states.borrow_mut();
        states.retain(|state| !state.instance.has_failed_to_load());
        if let Some(free) = states.iter().find(|state| state.stack.try_lock().is_ok()) {
            return Ok(Rc::clone(free));
        }
        // Each open run holds a reference to its state.
        let least_used = states.iter().min_by_key(|state| Rc::strong_count(state));
        if let Some(state) = least_used.filter(|_| !self.may_add_to(&states)) {
            return Ok(Rc::clone(state));
        }
        let state = Rc::new(State {
            instance: Instance::new().map_err(|error| Failure::Load(error.to_string()))?,
            stack: Mutex::new(None),
            account: Rc::clone(&self.account),
            counted: Cell::new(0),
            footprint: Cell::new(0),
            retained: Cell::new(0),
        });
        states.push(Rc::clone(&state));
        Ok(state)
    }

    fn may_add_to(&self, states: &[Rc<State>]) -> bool {
        // Until the script has loaded once, nobody knows what a state costs.
        let Some(size) = states.iter().find_map(|state| state.instance.loaded_size()) else { return false };
        let fits = size <= MEMORY_FLOOR
            || self.account.counted.get().max(size * states.len()) + size <= self.account.run_limit.get();
        !self.is_stateful && states.len() < MAX_STATES && fits
    }

    /// Frees what the runs of a state have left behind. The run that has just ended must still have its turn.
    pub(crate) fn clean_up(&self, state: &Rc<State>, run: &Run, is_out_of_memory: bool) {
        state.retained.set(state.retained.get().min(state.counted.get()));
        if !is_out_of_memory && state.counted.get() <= state.retained.get() + MAX_GARBAGE {
            return;
        }
        let Instance { execution, lua, .. } = &state.instance;
        // The call of the collector needs a little memory itself.
        let has_room = execution.set_memory_limit(lua, lua.used_memory() + MEMORY_FLOOR).is_ok();
        let is_collected = has_room && execution.collect_garbage(lua).is_ok();
        state.count_memory();
        state.retained.set(state.counted.get());
        // What other runs hold while they wait cannot be told from a leak. The two references are the pool's and this run's.
        let has_other_runs = Rc::strong_count(state) > 2;
        let limit = if has_other_runs { state.available() / 4 * 3 } else { self.account.run_limit.get() };
        if is_collected && state.counted.get() <= limit {
            return;
        }
        let mut states = self.states.borrow_mut();
        let Some(position) = states.iter().position(|other| Rc::ptr_eq(other, state)) else { return };
        states.remove(position);
        if self.is_stateful {
            run.host.log(LogLevel::Warn, STATE_REPLACED);
        }
    }

    /// Drops the states that were added for a peak.
    pub(crate) fn shrink(&self) {
        let mut idle = 0;
        self.states.borrow_mut().retain(|state| {
            let is_idle = Rc::strong_count(state) == 1;
            idle += usize::from(is_idle);
            !is_idle || idle <= MAX_IDLE_STATES
        });
    }
}

/// An instance whose memory counts against the budget of its script.
pub(crate) struct State {
    pub(crate) instance: Instance,
    /// A run holds this while it computes, so no run sees another one's changes half done. `None`: there is no stack yet.
    pub(crate) stack: Mutex<Option<Stack>>,
    account: Rc<Account>,
    /// Its bytes beyond the floor.
    counted: Cell<usize>,
    footprint: Cell<usize>,
    /// The least that `counted` has been since the last collection between runs.
    retained: Cell<usize>,
}

impl State {
    /// Returns the bytes that the other states have left of the budgets.
    fn available(&self) -> usize {
        let budget = self.account.run_limit.get().saturating_mul(RUNS_PER_BUDGET);
        let of_script = self.account.counted.get() - self.counted.get();
        let of_engine = self.account.total.counted.get() - self.counted.get();
        budget.saturating_sub(of_script).min(budget.saturating_mul(BUDGETS_PER_ENGINE).saturating_sub(of_engine))
    }

    /// Returns true if the state is large while its script is short of memory.
    pub(crate) fn competes_for_memory(&self) -> bool {
        self.counted.get() > 0 && self.account.counted.get() > self.account.run_limit.get()
    }

    /// Lets the state grow to `ceiling`, within what the others have left. None of them runs until it is counted again.
    pub(crate) fn limit_memory(&self, ceiling: usize) -> Result<(), Failure> {
        let limit = ceiling.min(self.available().saturating_add(MEMORY_FLOOR));
        let Instance { execution, lua, .. } = &self.instance;
        execution.set_memory_limit(lua, limit).map_err(|error| Failure::Load(error.to_string()))
    }

    pub(crate) fn count_memory(&self) {
        let heap = self.instance.execution.memory(&self.instance.lua);
        self.count(heap.saturating_sub(MEMORY_FLOOR), heap + STACK_COST);
    }

    fn count(&self, bytes: usize, footprint: usize) {
        let total = &self.account.total;
        let before = self.counted.replace(bytes);
        for sum in [&self.account.counted, &total.counted] {
            sum.set(sum.get() - before + bytes);
        }
        total.footprint.set(total.footprint.get() - self.footprint.replace(footprint) + footprint);
        if let Some(meter) = &total.meter {
            meter(total.footprint.get());
        }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.count(0, 0);
    }
}
