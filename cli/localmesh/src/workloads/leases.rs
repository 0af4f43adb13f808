//! The leases of a mesh: those that are held, and those whose holders have yet to return after a restart.

use std::path::Path;

use parking_lot::Mutex;
use rustix::{
    io::Errno,
    net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, connect, socket_with},
};
use tokio::sync::watch;

use crate::plan::workload_spec::AddedWorkload;

#[derive(Default)]
pub(crate) struct Leases {
    /// Each held lease has a receiver.
    pub(crate) is_ending: watch::Sender<bool>,
    /// The workloads of programs that were started before this process.
    pub(super) unclaimed: Mutex<Vec<AddedWorkload>>,
}

impl Leases {
    /// Asks all holders to end their programs, and waits for that.
    pub(crate) async fn end_all(&self) {
        self.is_ending.send_replace(true);
        self.is_ending.closed().await;
    }

    /// Returns true if the workload was waiting for its holder. The caller then has to remove it in the end.
    pub(crate) fn claim(&self, workload: &AddedWorkload) -> bool {
        self.unclaimed.lock().extract_if(.., |other| other == workload).count() > 0
    }
}

/// Returns true if a relay listens on its socket. Unlike a process id, that cannot be true by chance after a reboot.
pub(super) fn has_relay(socket: &Path) -> bool {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let connected = socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)
        .and_then(|own| connect(own, &SocketAddrUnix::new(socket)?));
    !matches!(connected, Err(Errno::NOENT | Errno::CONNREFUSED))
}
