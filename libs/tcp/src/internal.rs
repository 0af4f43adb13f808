//! What only the crates of Isthmus use: when the peer of a connection was last heard (`TCP_INFO`), and tables of nftables
//! with sets.

#![allow(unsafe_code, reason = "neither socket2 nor rustix has this option")]

use std::{
    io,
    mem::MaybeUninit,
    os::fd::{AsRawFd, BorrowedFd},
    time::Duration,
};

use libc::{IPPROTO_TCP, TCP_INFO, socklen_t, tcp_info};

pub use crate::nftables::{rule::internal::Set, transaction::Transaction};

/// What has last happened on a connection.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Activity {
    /// The time since the peer's last data or acknowledgement.
    pub since_heard: Duration,
    /// The time since the kernel last sent data again for want of an acknowledgement. `None`: no data is overdue.
    pub since_retransmission: Option<Duration>,
}

/// Returns the activity of a connection.
///
/// # Errors
/// If the descriptor is no TCP socket.
pub fn activity(stream: BorrowedFd<'_>) -> io::Result<Activity> {
    let mut info = MaybeUninit::<tcp_info>::zeroed();
    let mut length = size_of::<tcp_info>() as socklen_t;
    // SAFETY: The descriptor is open, and the kernel writes at most `length` bytes, which is the size of `info`.
    let result = unsafe {
        libc::getsockopt(stream.as_raw_fd(), IPPROTO_TCP, TCP_INFO, info.as_mut_ptr().cast(), &raw mut length)
    };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: The struct consists of integers, and those that the kernel has not written are zero.
    let info = unsafe { info.assume_init() };
    let duration = |millis: u32| Duration::from_millis(millis.into());
    Ok(Activity {
        since_heard: duration(info.tcpi_last_ack_recv.min(info.tcpi_last_data_recv)),
        since_retransmission: (info.tcpi_retransmits > 0).then(|| duration(info.tcpi_last_data_sent)),
    })
}
