//! Changes one table of the family `inet` over netlink. The kernel applies all changes or none.

use std::{io, net::SocketAddr};

use isthmus_base::netlink::{Attributes, Message, NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE, Socket};
use rustix::{
    io::Errno,
    net::{netlink::NETFILTER, sockopt},
};

use super::rule::{Rule, internal::Set};
use crate::netlink::{NFPROTO_INET, encode};

const NFNL_SUBSYS_NFTABLES: u16 = 10;
const NFNL_MSG_BATCH_BEGIN: u16 = 16;
const NFNL_MSG_BATCH_END: u16 = 17;
const NFT_MSG_NEWTABLE: u16 = 0;
const NFT_MSG_DELTABLE: u16 = 2;
const NFT_MSG_NEWCHAIN: u16 = 3;
const NFT_MSG_NEWRULE: u16 = 6;
const NFT_MSG_NEWSET: u16 = 9;
const NFT_MSG_NEWSETELEM: u16 = 12;
pub(super) const NF_INET_PRE_ROUTING: u32 = 0;
pub(super) const NF_INET_POST_ROUTING: u32 = 4;
/// The number by which nft knows the type of ports, and the bits of each type in a concatenation.
const TYPE_INET_SERVICE: u32 = 13;
const TYPE_BITS: u32 = 6;
/// So many elements fit into one attribute.
const ELEMENTS_PER_MESSAGE: usize = 1024;

/// The changes of a table.
#[derive(Debug)]
pub struct Transaction {
    /// The name of the table, which is the first attribute of each kind of message.
    table: Attributes,
    /// Each with its kind of message.
    changes: Vec<(u16, Attributes)>,
}

impl Transaction {
    /// Begins a transaction without changes.
    pub fn new(table: &str) -> Self {
        Self { table: Attributes::new().text(1, table), changes: vec![] }
    }

    /// Creates the table, unless it exists.
    pub fn add_table(&mut self) {
        self.changes.push((NFT_MSG_NEWTABLE, self.table.clone()));
    }

    /// Deletes the table, whether it exists or not.
    pub fn delete_table(&mut self) {
        // Deleting a missing table is an error.
        self.add_table();
        self.changes.push((NFT_MSG_DELTABLE, self.table.clone()));
    }

    /// Adds a set with its elements.
    pub fn add_set(&mut self, set: Set, elements: &[SocketAddr]) {
        let named = self.table.clone().text(2, set.name);
        let key_type = (set.address_type << TYPE_BITS) | TYPE_INET_SERVICE;
        // `NFTA_SET_KEY_TYPE`, `_KEY_LEN`, and `_ID`, which only has to be unique.
        let definition = named.clone().number(4, key_type).number(5, set.address_length + 4).number(10, key_type);
        self.changes.push((NFT_MSG_NEWSET, definition));
        for chunk in elements.chunks(ELEMENTS_PER_MESSAGE) {
            // `NFTA_SET_ELEM_KEY` in `NFTA_SET_ELEM_LIST_ELEMENTS`
            let keys = chunk.iter().map(|element| Attributes::new().data(1, &key(element)));
            self.changes.push((NFT_MSG_NEWSETELEM, named.clone().list(3, keys)));
        }
    }

    /// Adds a chain of the kind `nat` or `filter`, with its rules.
    pub fn add_postrouting_chain(&mut self, name: &str, kind: &str, priority: i32, rules: Vec<Rule>) {
        self.add_chain(NF_INET_POST_ROUTING, name, kind, priority, rules);
    }

    pub(super) fn add_chain(&mut self, hook: u32, name: &str, kind: &str, priority: i32, rules: Vec<Rule>) {
        // `NFTA_HOOK_HOOKNUM`, `_PRIORITY`; `NFTA_CHAIN_NAME`, `_HOOK`, `_TYPE`
        let hook = Attributes::new().number(1, hook).number(2, priority.cast_unsigned());
        self.changes.push((NFT_MSG_NEWCHAIN, self.table.clone().text(3, name).nested(4, &hook).text(7, kind)));
        for Rule(expressions) in rules {
            // `NFTA_RULE_CHAIN`, `_EXPRESSIONS`
            self.changes.push((NFT_MSG_NEWRULE, self.table.clone().text(2, name).list(4, expressions)));
        }
    }

    /// Applies the changes in the namespace of the calling thread.
    pub(super) fn commit(self) -> io::Result<()> {
        let subsystem = [[0, 0], NFNL_SUBSYS_NFTABLES.to_be_bytes()].concat();
        let batch = self.into_batch(&subsystem, &[NFPROTO_INET, 0, 0, 0], |_| NLM_F_CREATE | NLM_F_APPEND);
        let socket = Socket::open(Some(NETFILTER))?;
        socket.send(&batch)?;
        // Without `NLM_F_ACK`, the kernel answers only with errors.
        match socket.receive() {
            Ok(_) | Err(Errno::AGAIN) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Applies changes of any size in the namespace of the calling thread, and reads an acknowledgement of each.
    pub fn commit_acknowledged(self) -> Result<(), Errno> {
        let changes = self.changes.len();
        let head = [[NFPROTO_INET, 0], NFNL_SUBSYS_NFTABLES.to_be_bytes()].concat();
        let batch = self.into_batch(&head, &head, |kind| match kind {
            NFT_MSG_DELTABLE => NLM_F_ACK,
            NFT_MSG_NEWRULE => NLM_F_ACK | NLM_F_CREATE | NLM_F_APPEND,
            _ => NLM_F_ACK | NLM_F_CREATE,
        });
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

    /// Each head is an `nfgenmsg`. `flags` returns those of a kind of message.
    fn into_batch(self, batch_head: &[u8], change_head: &[u8], flags: fn(u16) -> u16) -> Vec<Message> {
        let mut batch = vec![Message::new(NFNL_MSG_BATCH_BEGIN, 0, batch_head, Attributes::new())];
        for (kind, attributes) in self.changes {
            batch.push(Message::new((NFNL_SUBSYS_NFTABLES << 8) | kind, flags(kind), change_head, attributes));
        }
        batch.push(Message::new(NFNL_MSG_BATCH_END, 0, batch_head, Attributes::new()));
        batch
    }
}

/// Each part of a key fills a multiple of four bytes.
fn key(element: &SocketAddr) -> Vec<u8> {
    let (_, mut key) = encode(element.ip());
    key.extend(element.port().to_be_bytes());
    key.extend([0, 0]);
    key
}
