//! Has the firewall write the user of a socket into its SYN on loopback, and reads it from there.
//!
//! A SYN uses neither its acknowledgement number nor its urgent pointer, and the kernel sends 0 in both. The first gets the
//! user, and the second a seal. Only a raw socket could forge them, so without the table there is simply no stamp.

use std::{
    io,
    os::{fd::BorrowedFd, unix::fs::MetadataExt},
};

use crate::{
    nftables::{self, Chain, Rule},
    saved_syn,
};

const CHAIN: Chain = Chain::postrouting("isthmus_users", "stamp");
const USER_OFFSET: u8 = 8;
const SEAL_OFFSET: u8 = 18;
const SEAL: [u8; 2] = *b"is";
const IPV6_HEADER_BYTES: usize = 40;

pub(super) fn install() -> io::Result<()> {
    let mut rules = vec![
        Rule::default().not_to_loopback().accept(),
        Rule::default().not_tcp().accept(),
        Rule::default().tcp_after_syn().accept(),
        Rule::default().set_tcp_field(USER_OFFSET, &[0; 4]),
    ];
    // The kernel could copy the user in one rule, but `nft` has no words for that. A firewall that was saved with
    // `nft list ruleset` would then fail to load.
    let bits = (0..u32::BITS).map(|position| 1 << position);
    rules.extend(bits.map(|bit| Rule::default().user_has_bit(bit).set_tcp_bit(USER_OFFSET, bit)));
    // The seal comes last, so a socket that loses its user on the way gets none.
    rules.push(Rule::default().has_user().set_tcp_field(SEAL_OFFSET, &SEAL));
    nftables::replace(CHAIN, rules)
}

pub(super) fn remove() -> io::Result<()> {
    nftables::remove(CHAIN)
}

/// Returns the user in the SYN of a connection, which must be from this network namespace.
pub(super) fn read(stream: BorrowedFd<'_>) -> Option<u32> {
    // The stamp has the numbers of the user namespace that owns the network, and that namespace's root owns this file.
    // In a rootless container on the machine's network, the same numbers mean other users.
    if std::fs::metadata("/proc/self/net/tcp").ok()?.uid() != 0 {
        return None;
    }
    parse(&saved_syn::take(stream).ok()?)
}

fn parse(headers: &[u8]) -> Option<u32> {
    let first = headers.first()?;
    let ip_header_bytes = match first >> 4 {
        4 => usize::from(first & 0xF) * 4,
        // An extension header holds bytes of the client's choice, and must not pass for the TCP header.
        6 if i32::from(*headers.get(6)?) == libc::IPPROTO_TCP => IPV6_HEADER_BYTES,
        _ => return None,
    };
    let field = |offset: u8| headers.get(ip_header_bytes + usize::from(offset)..);
    let user = u32::from_be_bytes(*field(USER_OFFSET)?.first_chunk()?);
    field(SEAL_OFFSET)?.starts_with(&SEAL).then_some(user)
}

#[cfg(test)]
mod tests {
    use std::{
        net::{TcpListener, TcpStream},
        os::fd::AsFd,
        process::Command,
    };

    use rustix::thread::{Uid, set_thread_uid};

    use super::*;

    #[test]
    fn only_a_sealed_tcp_header_names_a_user() {
        let mut headers = [0; 60];
        headers[0] = 0x60;
        headers[6] = 6;
        headers[51] = 33;
        assert_eq!(parse(&headers), None);
        headers[58..].copy_from_slice(&SEAL);
        assert_eq!(parse(&headers), Some(33));
        assert_eq!(parse(&headers[..59]), None);
        headers[6] = 43;
        assert_eq!(parse(&headers), None, "a routing header");
    }

    fn stamp_of(user: u32, address: &str) -> Option<u32> {
        let listener = TcpListener::bind(address).unwrap();
        saved_syn::enable(listener.as_fd()).unwrap();
        let to = listener.local_addr().unwrap();
        let client = std::thread::spawn(move || {
            set_thread_uid(Uid::from_raw(user)).unwrap();
            TcpStream::connect(to).unwrap();
        });
        client.join().unwrap();
        read(listener.accept().unwrap().0.as_fd())
    }

    #[test]
    fn closed_clients_have_their_stamp_while_the_table_exists() {
        const IS_ISOLATED: &str = "ISTHMUS_TEST_HAS_OWN_NETWORK";
        if std::env::var_os(IS_ISOLATED).is_none() {
            let mut again = Command::new("unshare");
            again.arg("--net").arg(std::env::current_exe().unwrap()).arg("closed_clients_have_their_stamp");
            return assert!(again.env(IS_ISOLATED, "1").status().unwrap().success());
        }
        crate::netlink::enable_loopback().unwrap();
        for address in ["127.0.0.1:0", "[::1]:0"] {
            for user in [0, 1000, 0x8000_0001] {
                install().unwrap();
                assert_eq!(stamp_of(user, address), Some(user));
            }
            remove().unwrap();
            assert_eq!(stamp_of(0, address), None);
        }
        remove().unwrap();
    }
}
