//! Pauses some system calls of a program until another process has answered them (seccomp_unotify(2)).

use std::{
    io,
    mem::offset_of,
    os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd},
};

use libc::{c_long, c_ulong, seccomp_data, sock_filter};
use rustix::{
    event::{PollFd, PollFlags, poll},
    io::{Errno, retry_on_intr},
};

use super::check;

/// `AUDIT_ARCH_*` of linux/audit.h. The numbers of system calls hold only for one architecture.
const ARCHITECTURE: Option<u32> = if cfg!(target_arch = "x86_64") {
    Some(0xC000_003E)
} else if cfg!(target_arch = "aarch64") {
    Some(0xC000_00B7)
} else {
    None
};

/// A paused system call.
pub(crate) struct Notification {
    id: u64,
    pub(crate) thread: u32,
    pub(crate) number: c_long,
    pub(crate) arguments: [u64; 6],
}

/// How a paused call goes on.
pub(crate) enum Answer {
    /// The kernel executes it.
    Continue,
    Succeed,
    Fail(Errno),
}

/// Receives the calls that a filter has paused. Once it is closed, these calls fail with `ENOSYS`.
pub(crate) struct Listener(pub(crate) OwnedFd);

impl Listener {
    /// Installs the filter for the calling thread and all that it starts. That cannot be undone.
    pub(crate) fn install() -> io::Result<Self> {
        let mut filter = filter(ARCHITECTURE.ok_or(io::ErrorKind::Unsupported)?);
        let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
        rustix::thread::set_no_new_privs(true)?;
        let install = |flags: c_ulong| {
            // SAFETY: `program` and its instructions outlive the call, which copies them.
            check(unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program) })
        };
        // The filter is no sandbox, so the program shall not pay for a sandbox's defences against speculation.
        let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
        // Only since Linux 5.19 can signals be kept from interrupting a call that is being answered.
        let descriptor = install(flags | libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV).or_else(|_| install(flags))?;
        // SAFETY: the kernel has just created this descriptor.
        Ok(Self(unsafe { OwnedFd::from_raw_fd(descriptor as RawFd) }))
    }

    /// Waits for the next call. `None`: no process has the filter any more.
    pub(crate) fn receive(&self) -> io::Result<Option<Notification>> {
        loop {
            let mut events = [PollFd::new(&self.0, PollFlags::IN)];
            retry_on_intr(|| poll(&mut events, None))?;
            if events[0].revents().contains(PollFlags::HUP) {
                return Ok(None);
            }
            // A signal that interrupts the poll within the kernel is reported as an error of the descriptor.
            if !events[0].revents().contains(PollFlags::IN) {
                continue;
            }
            let data = seccomp_data { nr: 0, arch: 0, instruction_pointer: 0, args: [0; 6] };
            let mut call = libc::seccomp_notif { id: 0, pid: 0, flags: 0, data };
            // SAFETY: this request writes one `seccomp_notif`.
            match check(unsafe { libc::ioctl(self.0.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) }) {
                Ok(_) => {
                    let number = call.data.nr.into();
                    return Ok(Some(Notification { id: call.id, thread: call.pid, number, arguments: call.data.args }));
                }
                // A signal has interrupted the caller, or this thread.
                Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::EINTR)) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Fails if the call is no longer paused. Its memory and its thread's id may then be in other use.
    pub(crate) fn check_paused(&self, call: &Notification) -> io::Result<()> {
        // SAFETY: this request reads one `u64`.
        unsafe { self.request(libc::SECCOMP_IOCTL_NOTIF_ID_VALID, &call.id) }
    }

    /// Does in the caller what dup3(2) does.
    pub(crate) fn replace_descriptor(
        &self,
        call: &Notification,
        number: u32,
        replacement: BorrowedFd<'_>,
        close_on_exec: bool,
    ) -> io::Result<()> {
        let request = libc::seccomp_notif_addfd {
            id: call.id,
            flags: libc::SECCOMP_ADDFD_FLAG_SETFD as u32,
            srcfd: replacement.as_raw_fd().cast_unsigned(),
            newfd: number,
            newfd_flags: if close_on_exec { libc::O_CLOEXEC.cast_unsigned() } else { 0 },
        };
        // SAFETY: this request reads one `seccomp_notif_addfd`.
        unsafe { self.request(libc::SECCOMP_IOCTL_NOTIF_ADDFD, &request) }
    }

    /// Lets a call go on. It fails only if the caller has stopped waiting.
    pub(crate) fn answer(&self, call: &Notification, answer: Answer) -> io::Result<()> {
        let mut response = libc::seccomp_notif_resp { id: call.id, val: 0, error: 0, flags: 0 };
        match answer {
            Answer::Continue => response.flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32,
            Answer::Succeed => {}
            Answer::Fail(errno) => response.error = -errno.raw_os_error(),
        }
        // SAFETY: this request reads one `seccomp_notif_resp`.
        unsafe { self.request(libc::SECCOMP_IOCTL_NOTIF_SEND, &response) }
    }

    /// # Safety
    /// The request must read one `T`, and write nothing.
    unsafe fn request<T>(&self, request: libc::Ioctl, argument: &T) -> io::Result<()> {
        loop {
            // SAFETY: the caller vouches for the type.
            match check(unsafe { libc::ioctl(self.0.as_raw_fd(), request, std::ptr::from_ref(argument)) }) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result.map(drop),
            }
        }
    }
}

/// Checks that the system has all that a [`Listener`] needs.
pub(crate) fn probe() -> io::Result<()> {
    // The filter ends with this thread.
    let thread = std::thread::Builder::new().spawn(Listener::install)?;
    let listener = thread.join().map_err(|_| io::Error::other("the probe has panicked"))??;
    let unknown = Notification { id: 0, thread: 0, number: 0, arguments: [0; 6] };
    // Linux 5.9 misses the call, while earlier kernels do not know the request.
    match listener.replace_descriptor(&unknown, 0, listener.0.as_fd(), false) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Pauses `bind`, `connect`, and a `recvfrom` that asks for the sender. A jump counts the instructions that it skips.
fn filter(architecture: u32) -> [sock_filter; 12] {
    let instruction = |code: u32, k, jt, jf| sock_filter { code: code as u16, jt, jf, k };
    let load = |offset: usize| instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset as u32, 0, 0);
    let if_equal = |value, then, otherwise| instruction(libc::BPF_JMP | libc::BPF_JEQ, value, then, otherwise);
    let finish = |action| instruction(libc::BPF_RET, action, 0, 0);
    let sender = offset_of!(seccomp_data, args) + 4 * size_of::<u64>();
    [
        load(offset_of!(seccomp_data, arch)),
        if_equal(architecture, 0, 9),
        load(offset_of!(seccomp_data, nr)),
        if_equal(libc::SYS_bind as u32, 6, 0),
        if_equal(libc::SYS_connect as u32, 5, 0),
        if_equal(libc::SYS_recvfrom as u32, 0, 5),
        // The pointer is compared in two halves.
        load(sender),
        if_equal(0, 0, 2),
        load(sender + size_of::<u32>()),
        if_equal(0, 1, 0),
        finish(libc::SECCOMP_RET_USER_NOTIF),
        finish(libc::SECCOMP_RET_ALLOW),
    ]
}
