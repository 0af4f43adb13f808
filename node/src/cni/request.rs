//! The message of the plugin to the agent: one JSON object, with the descriptor of a network namespace. The agent closes
//! the connection when it is done, after one byte if a held pod may start. Plugin and agent may be of different releases,
//! so fields are only ever added.

use std::{
    fs::File,
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::{fd::AsFd, unix::net::UnixStream},
};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use serde::{Deserialize, Serialize};

/// The largest message. It is far below the buffer of a socket, so it arrives in one piece.
const MAX_BYTES: usize = 1024;

/// Asks for the capture of a sandbox.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Request {
    pub(super) pod_uid: String,
}

impl Request {
    pub(super) fn send(&self, stream: &UnixStream, namespace: &File) -> io::Result<()> {
        let descriptors = [namespace.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
        sendmsg(stream, &[IoSlice::new(&serde_json::to_vec(self)?)], &mut control, SendFlags::NOSIGNAL)?;
        Ok(())
    }

    /// Reads a request with its namespace.
    pub(super) fn receive(stream: impl AsFd) -> io::Result<(Self, File)> {
        let mut bytes = [0; MAX_BYTES];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let received = recvmsg(stream, &mut [IoSliceMut::new(&mut bytes)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
        let namespace = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
            _ => None,
        });
        let namespace = namespace.ok_or_else(|| io::Error::other("the request has no descriptor"))?;
        let request = serde_json::from_slice(bytes.get(..received.bytes).unwrap_or_default())?;
        Ok((request, namespace.into()))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_request_keeps_its_form_and_needs_its_descriptor() {
        let request = Request { pod_uid: "a".into() };
        assert_eq!(serde_json::to_string(&request).unwrap(), r#"{"podUid":"a"}"#);
        let (mut plugin, agent) = UnixStream::pair().unwrap();
        request.send(&plugin, &tempfile::tempfile().unwrap()).unwrap();
        assert_eq!(Request::receive(&agent).unwrap().0, request);
        plugin.write_all(br#"{"podUid":"a"}"#).unwrap();
        assert!(Request::receive(&agent).is_err());
    }
}
