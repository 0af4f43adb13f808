//! Safe forms of the system calls that rustix lacks. All unsafe code of the crate is here.

#![allow(unsafe_code, reason = "seccomp notifications and signal masks have no safe form without a C library")]

pub(crate) mod seccomp;
pub(crate) mod signals;

use std::io;

/// Turns the result -1 of a C function into its error.
fn check<T: PartialEq + From<i8>>(result: T) -> io::Result<T> {
    if result == T::from(-1) { Err(io::Error::last_os_error()) } else { Ok(result) }
}
