//! Changes one table of the family `inet` over netlink. The kernel applies all changes or none.

use std::net::{IpAddr, SocketAddr};

use isthmus_base::netlink::{Attributes, Message, NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE, Socket};
use rustix::{
    io::Errno,
    net::{netlink::NETFILTER, sockopt},
};

use super::rule::{NFPROTO_INET, Rule, Set};

const NFNL_SUBSYS_NFTABLES: u16 = 10;
const NFNL_MSG_BATCH_BEGIN: u16 = 16;
const NFNL_MSG_BATCH_END: u16 = 17;
const NFT_MSG_NEWTABLE: u16 = 0;
const NFT_MSG_DELTABLE: u16 = 2;
const NFT_MSG_NEWCHAIN: u16 = 3;
const NFT_MSG_NEWRULE: u16 = 6;
const NFT_MSG_NEWSET: u16 = 9;
const NFT_MSG_NEWSETELEM: u16 = 12;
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
    messages: Vec<Message>,
}

impl Transaction {
    pub(super) fn new(table: &str) -> Self {
        Self { table: Attributes::new().text(1, table), messages: vec![] }
    }

    pub(super) fn add_table(&mut self) {
        self.push(NFT_MSG_NEWTABLE, NLM_F_CREATE, self.table.clone());
    }

    /// Deletes the table, whether it exists or not.
    pub(super) fn delete_table(&mut self) {
        self.add_table();
        self.push(NFT_MSG_DELTABLE, 0, self.table.clone());
    }

    pub(super) fn add_set(&mut self, set: Set, elements: &[SocketAddr]) {
        let named = self.table.clone().text(2, set.name);
        let key_type = (set.address_type << TYPE_BITS) | TYPE_INET_SERVICE;
        // `NFTA_SET_KEY_TYPE`, `_KEY_LEN`, and `_ID`, which only has to be unique.
        let definition = named.clone().number(4, key_type).number(5, set.address_length + 4).number(10, key_type);
        self.push(NFT_MSG_NEWSET, NLM_F_CREATE, definition);
        for chunk in elements.chunks(ELEMENTS_PER_MESSAGE) {
            // `NFTA_SET_ELEM_KEY` in `NFTA_SET_ELEM_LIST_ELEMENTS`
            let keys = chunk.iter().map(|element| Attributes::new().data(1, &key(element)));
            self.push(NFT_MSG_NEWSETELEM, NLM_F_CREATE, named.clone().list(3, keys));
        }
    }

    /// Adds a chain of the kind `nat` or `filter`, with its rules.
    pub(super) fn add_postrouting_chain(&mut self, name: &str, kind: &str, priority: u32, rules: Vec<Rule>) {
        // `NFTA_HOOK_HOOKNUM`, `_PRIORITY`; `NFTA_CHAIN_NAME`, `_HOOK`, `_TYPE`
        let hook = Attributes::new().number(1, NF_INET_POST_ROUTING).number(2, priority);
        self.push(NFT_MSG_NEWCHAIN, NLM_F_CREATE, self.table.clone().text(3, name).nested(4, &hook).text(7, kind));
        for Rule(expressions) in rules {
            // `NFTA_RULE_CHAIN`, `_EXPRESSIONS`
            self.push(
                NFT_MSG_NEWRULE,
                NLM_F_CREATE | NLM_F_APPEND,
                self.table.clone().text(2, name).list(4, expressions),
            );
        }
    }

    fn push(&mut self, kind: u16, flags: u16, attributes: Attributes) {
        self.messages.push(message((NFNL_SUBSYS_NFTABLES << 8) | kind, NLM_F_ACK | flags, attributes));
    }

    /// Applies the changes in the namespace of the calling thread.
    pub(super) fn commit(self) -> Result<(), Errno> {
        let changes = self.messages.len();
        let mut batch = vec![message(NFNL_MSG_BATCH_BEGIN, 0, Attributes::new())];
        batch.extend(self.messages);
        batch.push(message(NFNL_MSG_BATCH_END, 0, Attributes::new()));
        let socket = Socket::open(Some(NETFILTER))?;
        // A batch is one datagram. A user namespace refuses this option, and there the default holds 6,000 elements.
        let _ = sockopt::set_socket_send_buffer_size_force(&socket, batch.iter().map(Message::length).sum());
        socket.send(&batch)?;
        // An error of the whole batch comes before the answers to its messages.
        for _ in 0..changes {
            socket.receive()?;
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

/// Returns a message with its `nfgenmsg`.
fn message(kind: u16, flags: u16, attributes: Attributes) -> Message {
    let head = [[NFPROTO_INET, 0], NFNL_SUBSYS_NFTABLES.to_be_bytes()];
    Message::new(kind, flags, head.as_flattened(), attributes)
}
