//! Keeps the heap of the process at the addresses that LuaJIT can use.
//!
//! LuaJIT stores a pointer in 47 bits, and Linux on arm64 hands out addresses of 48 bits, the highest first. If the first
//! block of a state lies too high, mlua falls back to LuaJIT's own allocator, which has no memory limit. LuaJIT does not
//! check later blocks at all. So the process reserves the high addresses before its allocator can ask for any.
//!
//! The reservation takes no memory, but `ps` shows a virtual size of about 128 TiB. On x86-64 nothing is reserved.

#![allow(unsafe_code, reason = "neither mmap nor a constructor has a safe form")]

use std::ptr;

/// The lowest address that LuaJIT cannot use.
const LIMIT: usize = 1 << 47;
/// The smallest gap between mappings, in bytes.
const MIN_PAGE_SIZE: usize = 4096;

/// The loader calls this before Rust's runtime, which may already allocate.
// SAFETY: the section holds pointers to C functions, and this function needs nothing of the runtime.
#[unsafe(link_section = ".init_array")]
#[used]
static CONSTRUCTOR: extern "C" fn() = reserve_high_addresses;

extern "C" fn reserve_high_addresses() {
    // The stack of the main thread lies at the top of the address space.
    let on_stack = 0_u8;
    if (&raw const on_stack).addr() >= LIMIT {
        reserve_from(LIMIT);
    }
}

/// Fills every gap above `limit` with inaccessible mappings, the large ones first.
fn reserve_from(limit: usize) {
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
    // The last large mapping reaches below the limit, by less than this size.
    let mut size = limit / 16;
    while size >= MIN_PAGE_SIZE {
        // SAFETY: the kernel chooses free addresses, so no existing mapping changes.
        let start = unsafe { libc::mmap(ptr::null_mut(), size, libc::PROT_NONE, flags, -1, 0) };
        if start == libc::MAP_FAILED {
            // The address space is limited (`ulimit -v`), and smaller mappings would use up what the process may have.
            return;
        }
        if start.addr() + size <= limit {
            // SAFETY: this is the mapping that was just made, to which nothing refers.
            unsafe { libc::munmap(start, size) };
            size /= 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With one bit less, x86-64 is in the position of arm64.
    #[test]
    fn new_memory_lies_below_the_reserved_addresses() {
        let limit = LIMIT / 2;
        reserve_from(limit);
        // The allocator gets a block of this size from the kernel.
        let block = Vec::<u8>::with_capacity(256 << 20);
        assert!(block.as_ptr().addr() + block.capacity() <= limit, "{:p}", block.as_ptr());
    }
}
