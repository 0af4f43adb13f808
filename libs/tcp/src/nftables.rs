//! Writes a chain of nftables over netlink, so the machine needs no `nft`. The numbers are those of
//! `linux/netfilter/nf_tables.h`, where an attribute has the number of its place in its enum.

pub(crate) mod rule;
pub(crate) mod transaction;

use std::io;

pub use self::rule::Rule;
use self::transaction::{NF_INET_POST_ROUTING, NF_INET_PRE_ROUTING, Transaction};

const NF_IP_PRI_MANGLE: i32 = -150;

/// The only chain of a table.
#[derive(Clone, Copy)]
pub struct Chain {
    table: &'static str,
    name: &'static str,
    hook: u32,
}

impl Chain {
    /// Describes a chain that sees each arriving packet before routing.
    pub const fn prerouting(table: &'static str, name: &'static str) -> Self {
        Self { table, name, hook: NF_INET_PRE_ROUTING }
    }

    /// Describes a chain that sees each leaving packet after routing.
    pub(crate) const fn postrouting(table: &'static str, name: &'static str) -> Self {
        Self { table, name, hook: NF_INET_POST_ROUTING }
    }

    fn create(self, mut transaction: Transaction, rules: Vec<Rule>) -> io::Result<()> {
        transaction.add_table();
        transaction.add_chain(self.hook, self.name, "filter", NF_IP_PRI_MANGLE, rules);
        transaction.commit()
    }

    fn deletion(self) -> Transaction {
        let mut transaction = Transaction::new(self.table);
        transaction.delete_table();
        transaction
    }
}

/// Creates a chain in the network namespace of the calling thread.
pub fn install(chain: Chain, rules: Vec<Rule>) -> io::Result<()> {
    chain.create(Transaction::new(chain.table), rules)
}

/// As [`install`], but deletes an earlier table of that name in the same step.
pub(crate) fn replace(chain: Chain, rules: Vec<Rule>) -> io::Result<()> {
    chain.create(chain.deletion(), rules)
}

/// Deletes the table of a chain, if it exists.
pub(crate) fn remove(chain: Chain) -> io::Result<()> {
    chain.deletion().commit()
}
