//! The socket over which the command gives descriptors to the relay: first the seccomp listener, and then, if the command
//! stays as the program's parent, the memory and the sockets that the relay asks for.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, IoSlice, IoSliceMut, Write},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd, RawFd},
        unix::net::UnixStream,
    },
};

use rustix::{
    cmsg_space,
    io::retry_on_intr,
    net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
        recvmsg, sendmsg,
    },
    process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open},
};
use serde::{Deserialize, Serialize};

/// One end of the socket.
pub(super) struct Channel(pub(super) UnixStream);

impl Channel {
    pub(super) fn send(&self, descriptor: Option<BorrowedFd<'_>>) -> io::Result<()> {
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(descriptor.as_slice()));
        retry_on_intr(|| sendmsg(&self.0, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL))?;
        Ok(())
    }

    /// `None`: the command has no descriptor to give, or is gone.
    pub(super) fn receive(&self) -> Option<OwnedFd> {
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let receive = || recvmsg(&self.0, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC);
        retry_on_intr(receive).ok()?;
        match control.drain().next()? {
            RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
            _ => None,
        }
    }

    /// Opens a part of a thread of the program. The socket is closed if the command has become the program.
    pub(super) fn fetch(&self, thread: u32, part: Part) -> io::Result<OwnedFd> {
        let request = serde_json::to_string(&(thread, part))? + "\n";
        let from_parent = (&self.0).write_all(request.as_bytes()).ok().and_then(|()| self.receive());
        from_parent.map_or_else(|| part.open(thread), Ok)
    }

    /// Answers [`Self::fetch`] until the relay has ended.
    pub(super) fn serve(self) -> io::Result<()> {
        for request in BufReader::new(&self.0).lines() {
            let (thread, part): (u32, Part) = serde_json::from_str(&request?)?;
            self.send(part.open(thread).ok().as_ref().map(AsFd::as_fd))?;
        }
        Ok(())
    }
}

/// What only a process that may trace a thread can open.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Part {
    Memory,
    Descriptor(RawFd),
}

impl Part {
    pub(super) fn open(self, thread: u32) -> io::Result<OwnedFd> {
        let Self::Descriptor(number) = self else {
            return Ok(File::options().read(true).write(true).open(format!("/proc/{thread}/mem"))?.into());
        };
        let status = fs::read_to_string(format!("/proc/{thread}/status"))?;
        let process = status.lines().find_map(|line| Pid::from_raw(line.strip_prefix("Tgid:")?.trim().parse().ok()?));
        let process = pidfd_open(process.ok_or(io::ErrorKind::InvalidData)?, PidfdFlags::empty())?;
        Ok(pidfd_getfd(process, number, PidfdGetfdFlags::empty())?)
    }
}
