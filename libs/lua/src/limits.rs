//! The limits of scripts. `docs/traffic/lua.md` lists them for users.

use std::time::Duration;

/// Bytes of a script. Scripts that have a library for JSON or SHA-256 pasted in have about 30 KiB.
pub const MAX_SOURCE: usize = 256 << 10;
/// CPU time of a run. Each chunk of a streamed body renews it.
pub const MAX_TIME: Duration = Duration::from_millis(250);
/// Bytes of an instance. A body of 1 MiB that is decoded into tables takes about a third of it.
pub const MAX_MEMORY: usize = 32 << 20;
/// Runs that are open at once on one thread.
pub const MAX_RUNS: usize = 2048;
/// HTTP calls of a run. Each chunk of a streamed body renews them.
pub const MAX_CALLS: u32 = 64;
/// Bytes of one value of dynamic metadata, which may be a whole body for the access log.
pub const MAX_METADATA: usize = 2 << 20;

/// The time after which a run lets the other work of its thread go first.
pub(crate) const TIME_SLICE: Duration = Duration::from_micros(500);
/// Instructions between two looks at the clock.
pub(crate) const HOOK_INTERVAL: u32 = 64;
/// Bytes that an instance may have whatever the others take. An instance with a small script needs a quarter of it.
pub(crate) const MEMORY_FLOOR: usize = 256 << 10;
/// Bytes that all instances of an engine together may have beyond their floors.
pub(crate) const MEMORY_BUDGET: usize = 128 << 20;
/// Bytes that an instance may keep between runs. Beyond that it is replaced, so that a leak fails no request.
pub(crate) const MAX_RETAINED: usize = 8 << 20;
/// Idle instances that an engine keeps beyond the first of each program.
pub(crate) const MAX_SPARES: usize = 32;
/// Bytes of address space for the stack of a run. Only the pages that it touches take memory.
pub(crate) const STACK_SIZE: usize = 1 << 20;
/// Bytes of that stack that count as memory. It is an estimate of the pages that a run touches.
pub(crate) const STACK_COST: usize = 32 << 10;
/// Bytes of that stack at which a run is stopped. The rest is for what can happen between two checks.
pub(crate) const MAX_STACK_DEPTH: usize = STACK_SIZE / 2;
/// Stacks in a process. Each takes two of the 65,530 mappings that Linux allows by default.
pub(crate) const MAX_STACKS: usize = 16_384;
