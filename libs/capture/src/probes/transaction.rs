//! Changes one table of the family `inet` over netlink. The kernel applies all changes or none.

use std::net::{IpAddr, SocketAddr};

use rustix::{
    io::Errno,
    net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, sendto, socket_with, sockopt},
};

use super::{
    attributes::Attributes,
    rule::{NFPROTO_INET, Rule, Set},
};
use crate::netlink::error_code;

const NFNL_SUBSYS_NFTABLES: u16 = 10;
const NFNL_MSG_BATCH_BEGIN: u16 = 16;
const NFNL_MSG_BATCH_END: u16 = 17;
const NFT_MSG_NEWTABLE: u16 = 0;
const NFT_MSG_DELTABLE: u16 = 2;
const NFT_MSG_NEWCHAIN: u16 = 3;
const NFT_MSG_NEWRULE: u16 = 6;
const NFT_MSG_NEWSET: u16 = 9;
const NFT_MSG_NEWSETELEM: u16 = 12;
const NLM_F_REQUEST: u16 = 0x1;
const NLM_F_ACK: u16 = 0x4;
const NLM_F_CREATE: u16 = 0x400;
const NLM_F_APPEND: u16 = 0x800;
const NF_INET_POST_ROUTING: u32 = 4;
/// The number by which nft knows the type of ports, and the bits of each type in a concatenation.
const TYPE_INET_SERVICE: u32 = 13;
const TYPE_BITS: u32 = 6;
/// So many elements fit into one attribute.
const ELEMENTS_PER_MESSAGE: usize = 1024;

/// The changes of a table.
#[derive(Debug)]
pub(super) struct Transaction {
    /// The name of the table, which is the first attribute of each kind of message.
    table: Attributes,
    messages: Vec<Vec<u8>>,
}

impl Transaction {
    pub(super) fn new(table: &str) -> Self {
        Self { table: Attributes::new().text(1, table), messages: vec![] }
    }

    pub(super) fn add_table(&mut self) {
        self.push(NFT_MSG_NEWTABLE, NLM_F_CREATE, Attributes::new());
    }

    /// Deletes the table, whether it exists or not.
    pub(super) fn delete_table(&mut self) {
        self.add_table();
        self.push(NFT_MSG_DELTABLE, 0, Attributes::new());
    }

    pub(super) fn add_set(&mut self, set: Set, elements: &[SocketAddr]) {
        let named = || Attributes::new().text(2, set.name);
        let key_type = (set.address_type << TYPE_BITS) | TYPE_INET_SERVICE;
        // `NFTA_SET_KEY_TYPE`, `_KEY_LEN`, and `_ID`, which only has to be unique.
        let definition = named().number(4, key_type).number(5, set.address_length + 4).number(10, key_type);
        self.push(NFT_MSG_NEWSET, NLM_F_CREATE, definition);
        for chunk in elements.chunks(ELEMENTS_PER_MESSAGE) {
            // `NFTA_SET_ELEM_KEY` in `NFTA_SET_ELEM_LIST_ELEMENTS`
            let keys = chunk.iter().map(|element| Attributes::new().data(1, &key(element)));
            self.push(NFT_MSG_NEWSETELEM, NLM_F_CREATE, named().list(3, keys));
        }
    }

    /// Adds a chain of the kind `nat` or `filter`, with its rules.
    pub(super) fn add_postrouting_chain(&mut self, name: &str, kind: &str, priority: u32, rules: Vec<Rule>) {
        // `NFTA_HOOK_HOOKNUM`, `_PRIORITY`; `NFTA_CHAIN_NAME`, `_HOOK`, `_TYPE`
        let hook = Attributes::new().number(1, NF_INET_POST_ROUTING).number(2, priority);
        self.push(NFT_MSG_NEWCHAIN, NLM_F_CREATE, Attributes::new().text(3, name).nested(4, &hook).text(7, kind));
        for Rule(expressions) in rules {
            // `NFTA_RULE_CHAIN`, `_EXPRESSIONS`
            self.push(
                NFT_MSG_NEWRULE,
                NLM_F_CREATE | NLM_F_APPEND,
                Attributes::new().text(2, name).list(4, expressions),
            );
        }
    }

    fn push(&mut self, kind: u16, flags: u16, attributes: Attributes) {
        let body = [self.table.as_bytes(), attributes.as_bytes()].concat();
        self.messages.push(message((NFNL_SUBSYS_NFTABLES << 8) | kind, NLM_F_ACK | flags, &body));
    }

    /// Applies the changes in the namespace of the calling thread.
    pub(super) fn commit(self) -> Result<(), Errno> {
        let batch =
            [message(NFNL_MSG_BATCH_BEGIN, 0, &[]), self.messages.concat(), message(NFNL_MSG_BATCH_END, 0, &[])]
                .concat();
        let socket =
            socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, Some(netlink::NETFILTER))?;
        // A batch is one datagram. A user namespace refuses this option, and there the default holds 6,000 elements.
        let _ = sockopt::set_socket_send_buffer_size_force(&socket, batch.len());
        sendto(&socket, &batch, SendFlags::empty(), &netlink::SocketAddrNetlink::new(0, 0))?;
        // The kernel has answered by now. An error of the whole batch comes before the answers to its messages.
        for _ in &self.messages {
            let mut response = [0; 64];
            let (length, _) = recv(&socket, &mut response[..], RecvFlags::DONTWAIT)?;
            let code = response.get(..length).and_then(error_code).ok_or(Errno::BADMSG)?;
            if code != 0 {
                return Err(Errno::from_raw_os_error(code.saturating_neg()));
            }
        }
        Ok(())
    }
}

/// Each part of a key fills a multiple of four bytes.
fn key(element: &SocketAddr) -> Vec<u8> {
    let mut key = match element.ip() {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    key.extend(element.port().to_be_bytes());
    key.extend([0, 0]);
    key
}

/// Puts `nlmsghdr` and `nfgenmsg` before a body.
fn message(kind: u16, flags: u16, body: &[u8]) -> Vec<u8> {
    let mut message = u32::try_from(body.len() + 20).unwrap_or(u32::MAX).to_ne_bytes().to_vec();
    message.extend(kind.to_ne_bytes());
    message.extend((NLM_F_REQUEST | flags).to_ne_bytes());
    // The socket serves one batch, so it needs neither sequence numbers nor a port.
    message.extend([0; 8]);
    message.extend([NFPROTO_INET, 0]);
    message.extend(NFNL_SUBSYS_NFTABLES.to_be_bytes());
    message.extend(body);
    message
}
