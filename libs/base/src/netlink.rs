//! The framing of netlink(7): sockets, headers, attributes and acknowledgements. What a message means is up to its caller.
//!
//! The kernel handles a request while it is sent, so nothing here waits for a response.

mod attributes;

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

pub use attributes::Attributes;
use rustix::{
    io::Errno,
    net::{
        AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, netlink::SocketAddrNetlink, recv,
        sendto, socket_with,
    },
};

/// Asks for an acknowledgement of success too. The kernel always reports errors.
pub const NLM_F_ACK: u16 = 0x4;
/// Refuses to change an object that exists.
pub const NLM_F_EXCL: u16 = 0x200;
/// Creates the object if it does not exist.
pub const NLM_F_CREATE: u16 = 0x400;
/// Adds the object at the end of its list.
pub const NLM_F_APPEND: u16 = 0x800;
const NLM_F_REQUEST: u16 = 0x1;
const NLMSG_ERROR: u16 = 2;
/// The length of an `nlmsghdr`.
const HEADER_BYTES: usize = 16;
/// The rest of a longer response is dropped. An error has its code first, and then repeats the whole request.
const RESPONSE_BYTES: usize = 1024;
/// The highest error number of the kernel. `Errno` panics on a higher number.
const MAX_ERRNO: i32 = 4095;

/// A request to the kernel.
#[derive(Clone, Debug)]
pub struct Message {
    kind: u16,
    flags: u16,
    sequence: u32,
    head: Vec<u8>,
    attributes: Attributes,
}

impl Message {
    /// Creates a request. `head` is the struct that its kind has before the attributes, such as an `rtmsg`.
    #[must_use]
    pub fn new(kind: u16, flags: u16, head: &[u8], attributes: Attributes) -> Self {
        Self { kind, flags: NLM_F_REQUEST | flags, sequence: 0, head: head.to_vec(), attributes }
    }

    /// Sets the number that the kernel repeats in its response. The default is 0.
    #[must_use]
    pub fn with_sequence(self, sequence: u32) -> Self {
        Self { sequence, ..self }
    }

    /// Returns the length in bytes, with the header.
    #[must_use]
    pub fn length(&self) -> usize {
        HEADER_BYTES + self.head.len() + self.attributes.encoded().map_or(0, <[u8]>::len)
    }

    fn encode(&self, datagram: &mut Vec<u8>) -> Result<(), Errno> {
        let length = u32::try_from(self.length()).map_err(|_| Errno::MSGSIZE)?;
        datagram.extend(length.to_ne_bytes());
        datagram.extend(self.kind.to_ne_bytes());
        datagram.extend(self.flags.to_ne_bytes());
        datagram.extend(self.sequence.to_ne_bytes());
        // The kernel knows the port of the sender.
        datagram.extend([0; 4]);
        datagram.extend(&self.head);
        datagram.extend(self.attributes.encoded().ok_or(Errno::MSGSIZE)?);
        Ok(())
    }
}

/// A socket to the kernel. It stays in the network namespace of the thread that has opened it.
#[derive(Debug)]
pub struct Socket(OwnedFd);

impl Socket {
    /// Opens a socket. `None` is `NETLINK_ROUTE`, whose number is 0.
    ///
    /// # Errors
    /// If the kernel lacks the protocol, or the process may not use it.
    pub fn open(protocol: Option<Protocol>) -> Result<Self, Errno> {
        socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol).map(Self)
    }

    /// Sends a request, and returns what [`Self::receive`] returns.
    ///
    /// # Errors
    /// Those of [`Self::send`] and [`Self::receive`].
    pub fn request(&self, message: Message) -> Result<Vec<u8>, Errno> {
        self.send(&[message])?;
        self.receive()
    }

    /// Sends requests as one datagram.
    ///
    /// # Errors
    /// `MSGSIZE` if an attribute or the datagram is too long.
    pub fn send(&self, messages: &[Message]) -> Result<(), Errno> {
        let mut datagram = Vec::with_capacity(messages.iter().map(Message::length).sum());
        for message in messages {
            message.encode(&mut datagram)?;
        }
        sendto(&self.0, &datagram, SendFlags::empty(), &SocketAddrNetlink::new(0, 0)).map(drop)
    }

    /// Returns the next response without its header. An acknowledgement is empty.
    ///
    /// # Errors
    /// The error with which the kernel has refused a request, or `AGAIN` if there is no further response.
    pub fn receive(&self) -> Result<Vec<u8>, Errno> {
        let mut buffer = [0; RESPONSE_BYTES];
        let (length, _) = recv(&self.0, &mut buffer[..], RecvFlags::DONTWAIT)?;
        payload(buffer.get(..length).ok_or(Errno::BADMSG)?).map(<[u8]>::to_vec)
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl From<Socket> for OwnedFd {
    fn from(socket: Socket) -> Self {
        socket.0
    }
}

/// Returns the value of an attribute in a message of the kernel, whose attributes follow a struct of `head_bytes`.
#[must_use]
pub fn find_attribute(message: &[u8], head_bytes: usize, kind: u16) -> Option<&[u8]> {
    attributes::find(payload(message).ok()?.get(head_bytes..)?, kind)
}

fn payload(message: &[u8]) -> Result<&[u8], Errno> {
    let (header, payload) = message.split_first_chunk::<HEADER_BYTES>().ok_or(Errno::BADMSG)?;
    if u16::from_ne_bytes([header[4], header[5]]) != NLMSG_ERROR {
        return Ok(payload);
    }
    // An acknowledgement is an error with the code 0. Other codes are negative.
    match i32::from_ne_bytes(*payload.first_chunk().ok_or(Errno::BADMSG)?).saturating_neg() {
        0 => Ok(&[]),
        code @ 1..=MAX_ERRNO => Err(Errno::from_raw_os_error(code)),
        _ => Err(Errno::BADMSG),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NLMSG_NOOP: u16 = 1;

    fn encoded(message: &Message) -> Vec<u8> {
        let mut datagram = vec![];
        message.encode(&mut datagram).unwrap();
        datagram
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn a_message_has_its_header_its_head_and_padded_attributes() {
        let attributes = Attributes::new().text(1, "lo").nested(2, &Attributes::new().number(3, 7));
        let message = Message::new(20, NLM_F_ACK | NLM_F_CREATE, &[9; 4], attributes).with_sequence(1);
        let header = [[40, 0, 0, 0], [20, 0, 5, 4], [1, 0, 0, 0], [0; 4]];
        let body = [[9; 4], [7, 0, 1, 0], *b"lo\0\0", [12, 0, 2, 0x80], [8, 0, 3, 0], [0, 0, 0, 7]];
        assert_eq!(encoded(&message), [header.as_flattened(), body.as_flattened()].concat());
    }

    #[test]
    fn an_attribute_is_found_behind_padding_and_only_if_it_is_whole() {
        let message = encoded(&Message::new(20, 0, &[0; 4], Attributes::new().bytes(1, b"odd").bytes(9, b"data")));
        assert_eq!(find_attribute(&message, 4, 9), Some(b"data".as_slice()));
        assert_eq!(find_attribute(&message, 4, 2), None);
        assert_eq!(find_attribute(&message[..message.len() - 1], 4, 9), None);
    }

    #[test]
    fn an_error_has_its_code_and_an_acknowledgement_is_empty() {
        let response = |code: i32| encoded(&Message::new(NLMSG_ERROR, 0, &code.to_ne_bytes(), Attributes::new()));
        assert_eq!(payload(&response(0)), Ok([].as_slice()));
        assert_eq!(payload(&response(-17)), Err(Errno::EXIST));
        assert_eq!(payload(&response(-17)[..18]), Err(Errno::BADMSG));
        assert_eq!(payload(&response(i32::MIN)), Err(Errno::BADMSG));
    }

    #[test]
    fn the_kernel_acknowledges_the_messages_of_a_datagram_that_ask_for_it() {
        let socket = Socket::open(None).unwrap();
        let messages = [NLM_F_ACK, 0, NLM_F_ACK].map(|flags| Message::new(NLMSG_NOOP, flags, &[], Attributes::new()));
        socket.send(&messages).unwrap();
        assert_eq!([socket.receive(), socket.receive(), socket.receive()], [Ok(vec![]), Ok(vec![]), Err(Errno::AGAIN)]);
    }

    #[test]
    fn a_message_with_too_long_an_attribute_is_not_sent() {
        let attributes = Attributes::new().nested(1, &Attributes::new().bytes(1, &vec![0; 1 << 16])).number(2, 0);
        let message = Message::new(NLMSG_NOOP, NLM_F_ACK, &[], attributes);
        assert_eq!(Socket::open(None).unwrap().request(message), Err(Errno::MSGSIZE));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_cause_no_panic(bytes in prop::collection::vec(0..12_u8, 0..60)) {
            let _ = find_attribute(&bytes, 4, 9);
        }
    }
}
