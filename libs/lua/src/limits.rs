//! The limits of scripts. `docs/traffic/lua.md` lists them for users.

use std::time::Duration;

/// Bytes of a script. Scripts that have a library for JSON or SHA-256 pasted in have about 30 KiB.
pub const MAX_SOURCE: usize = 256 << 10;
/// The default CPU time of a run. Each chunk of a streamed body renews it.
pub const MAX_TIME: Duration = Duration::from_millis(250);
/// The default of [`Limits::memory`]. A body of 1 MiB that is decoded into tables takes about a third of it.
pub const MAX_MEMORY: usize = 32 << 20;
/// Runs of one script that are open at once on one thread.
pub const MAX_RUNS: usize = 2048;
/// HTTP calls of a run. Each chunk of a streamed body renews them.
pub const MAX_CALLS: u32 = 64;
/// Bytes of one value of dynamic metadata, which may be a whole body for the access log.
pub const MAX_METADATA: usize = 2 << 20;

/// The limits that a host can raise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// CPU time of a run that reads no body.
    pub time: Duration,
    /// Bytes that a run may add to its Lua state between two waits, and that the variables of a script may keep.
    pub memory: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { time: MAX_TIME, memory: MAX_MEMORY }
    }
}

/// Further CPU time for each byte of the largest body that a run has got. A checksum that goes bit by bit fits into it.
pub(crate) const TIME_PER_BYTE: Duration = Duration::from_micros(5);
/// The time after which a run lets the other work of its thread go first.
pub(crate) const TIME_SLICE: Duration = Duration::from_micros(500);
/// Instructions between two looks at the clock.
pub(crate) const HOOK_INTERVAL: u32 = 64;
/// Bytes that an instance may have whatever the others take. An instance with a small script needs a quarter of it.
pub(crate) const MEMORY_FLOOR: usize = 256 << 10;
/// The memory budget of a script, as a multiple of [`Limits::memory`].
pub(crate) const RUNS_PER_BUDGET: usize = 4;
/// The memory of all scripts of an engine, as a multiple of the budget of one.
pub(crate) const BUDGETS_PER_ENGINE: usize = 4;
/// Bytes by which a state may grow before its garbage is collected between runs.
pub(crate) const MAX_GARBAGE: usize = 8 << 20;
/// Lua states of a script that is not stateful, and how many of them are kept without a run.
pub(crate) const MAX_STATES: usize = 256;
pub(crate) const MAX_IDLE_STATES: usize = 4;
/// Bytes of address space for the stack of a run. Only the pages that it touches take memory.
pub(crate) const STACK_SIZE: usize = 1 << 20;
/// Bytes of that stack that count as memory. It is an estimate of the pages that a run touches.
pub(crate) const STACK_COST: usize = 32 << 10;
/// Bytes of that stack at which a run is stopped. The rest is for what can happen between two checks.
pub(crate) const MAX_STACK_DEPTH: usize = STACK_SIZE / 2;
/// Stacks in a process. Each takes two of the 65,530 mappings that Linux allows by default.
pub(crate) const MAX_STACKS: usize = 16_384;
