//! Reads the first packet of an accepted connection (`TCP_SAVE_SYN`).

#![allow(unsafe_code, reason = "neither socket2 nor rustix has these two options")]

use std::{
    io,
    os::fd::{AsRawFd, BorrowedFd},
};

use libc::{IPPROTO_TCP, TCP_SAVE_SYN, TCP_SAVED_SYN, c_int, socklen_t};

/// An IPv4 header and a TCP header have up to 60 bytes each.
const MAX_HEADER_BYTES: socklen_t = 120;

/// Makes a listener keep the SYN of each connection.
pub(crate) fn enable(listener: BorrowedFd<'_>) -> io::Result<()> {
    let on: c_int = 1;
    let length = size_of::<c_int>() as socklen_t;
    // SAFETY: The descriptor is open, and the kernel reads `length` bytes, which is the size of `on`.
    let result =
        unsafe { libc::setsockopt(listener.as_raw_fd(), IPPROTO_TCP, TCP_SAVE_SYN, (&raw const on).cast(), length) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns the IP and TCP headers of the SYN, once. They are empty if the kernel has answered with a SYN cookie.
pub(crate) fn take(stream: BorrowedFd<'_>) -> io::Result<Vec<u8>> {
    let mut length = MAX_HEADER_BYTES;
    let mut headers = vec![0_u8; length as usize];
    // SAFETY: The descriptor is open, and the kernel writes at most `length` bytes, which is the size of `headers`.
    let result = unsafe {
        libc::getsockopt(stream.as_raw_fd(), IPPROTO_TCP, TCP_SAVED_SYN, headers.as_mut_ptr().cast(), &raw mut length)
    };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    headers.truncate(length as usize);
    Ok(headers)
}
