//! The socket and the memory of a paused call. Whatever is essential goes through `/proc`, which Docker allows.

use std::{
    cell::OnceCell,
    fs::{self, File},
    io,
    net::SocketAddr,
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::{FileExt, MetadataExt},
    },
};

use socket2::Socket;

use super::{
    address::{self, RawAddress},
    channel::{Channel, Part},
};
use crate::sys::seccomp::{Listener, Notification};

/// The column of `/proc/net/udp` that has a socket's inode.
const INODE_COLUMN: usize = 9;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Tcp,
    Udp,
    UdpV6,
    Other,
}

/// A paused `bind`, `connect` or `recvfrom`.
pub(super) struct Call<'a> {
    listener: &'a Listener,
    notification: &'a Notification,
    command: &'a Channel,
    memory: OnceCell<File>,
}

impl<'a> Call<'a> {
    pub(super) fn new(listener: &'a Listener, notification: &'a Notification, command: &'a Channel) -> Self {
        Self { listener, notification, command, memory: OnceCell::new() }
    }

    /// Returns the address of a `bind` or a `connect`.
    pub(super) fn address(&self) -> io::Result<RawAddress> {
        let [_, pointer, length, ..] = self.notification.arguments;
        let mut bytes = vec![0; (length as u32 as usize).min(address::MAX_BYTES)];
        self.memory()?.read_exact_at(&mut bytes, pointer)?;
        Ok(RawAddress(bytes))
    }

    /// Changes the address of a `bind` or a `connect`. So the program keeps its socket, with all options and registrations.
    pub(super) fn set_address(&self, old: RawAddress, new: SocketAddr) -> io::Result<()> {
        let [_, pointer, ..] = self.notification.arguments;
        self.write(pointer, &old.with(new).ok_or(io::ErrorKind::InvalidInput)?.0)
    }

    /// Decides which sender a `recvfrom` reports.
    pub(super) fn set_sender(&self, sender: &RawAddress) -> io::Result<()> {
        let [.., pointer, room_pointer] = self.notification.arguments;
        let mut room = [0; size_of::<u32>()];
        self.memory()?.read_exact_at(&mut room, room_pointer)?;
        self.write(pointer, sender.0.get(..u32::from_ne_bytes(room) as usize).unwrap_or(&sender.0))?;
        // Without any room, the kernel leaves these bytes alone, and still reports the length of an address.
        self.write(room_pointer, &0_u32.to_ne_bytes())
    }

    pub(super) fn protocol(&self) -> io::Result<Protocol> {
        let mut name = [0_u8; 32];
        rustix::fs::getxattr(self.path("fd"), "system.sockprotoname", &mut name[..])?;
        Ok(match name.split(|byte| *byte == 0).next() {
            // Go listens with Multipath TCP by default.
            Some(b"TCP" | b"TCPv6" | b"MPTCP" | b"MPTCPv6") => Protocol::Tcp,
            Some(b"UDP") => Protocol::Udp,
            Some(b"UDPv6") => Protocol::UdpV6,
            _ => Protocol::Other,
        })
    }

    /// Returns the inode of the socket, which identifies it in all processes.
    pub(super) fn inode(&self) -> io::Result<u64> {
        Ok(fs::metadata(self.path("fd"))?.ino())
    }

    /// Returns true if a UDP socket has a port.
    pub(super) fn is_bound(&self, protocol: Protocol) -> io::Result<bool> {
        let table = fs::read_to_string(if protocol == Protocol::UdpV6 { "/proc/net/udp6" } else { "/proc/net/udp" })?;
        let inode = self.inode()?.to_string();
        Ok(table.lines().any(|row| row.split_whitespace().nth(INODE_COLUMN) == Some(&inode)))
    }

    /// Returns another descriptor of the program's socket, if the system allows pidfd_getfd(2).
    pub(super) fn copy_socket(&self) -> io::Result<OwnedFd> {
        self.command.fetch(self.notification.thread, Part::Descriptor(self.descriptor().cast_signed()))
    }

    /// Gives the program another socket with the same descriptor and flags.
    pub(super) fn replace_socket(&self, socket: &Socket) -> io::Result<()> {
        let info = fs::read_to_string(self.path("fdinfo"))?;
        let flags = info.lines().find_map(|line| i32::from_str_radix(line.strip_prefix("flags:")?.trim(), 8).ok());
        let flags = flags.ok_or(io::ErrorKind::InvalidData)?;
        socket.set_nonblocking(flags & libc::O_NONBLOCK != 0)?;
        let close_on_exec = flags & libc::O_CLOEXEC != 0;
        self.listener.replace_descriptor(self.notification, self.descriptor(), socket.as_fd(), close_on_exec)
    }

    fn descriptor(&self) -> u32 {
        self.notification.arguments[0] as u32
    }

    fn path(&self, directory: &str) -> String {
        format!("/proc/{}/{directory}/{}", self.notification.thread, self.descriptor())
    }

    fn memory(&self) -> io::Result<&File> {
        if let Some(memory) = self.memory.get() {
            return Ok(memory);
        }
        let memory = File::from(self.command.fetch(self.notification.thread, Part::Memory)?);
        Ok(self.memory.get_or_init(|| memory))
    }

    fn write(&self, pointer: u64, bytes: &[u8]) -> io::Result<()> {
        let memory = self.memory()?;
        self.listener.check_paused(self.notification)?;
        memory.write_all_at(bytes, pointer)
    }
}
