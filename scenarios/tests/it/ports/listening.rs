//! Finds the sockets on which a process listens, in `/proc`.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

/// The state `TCP_LISTEN`, and that of a UDP socket that is not connected.
const LISTENING: [(&str, &str); 4] = [("tcp", "0A"), ("tcp6", "0A"), ("udp", "07"), ("udp6", "07")];
/// The first port that the kernel chooses for sockets that only send.
const FIRST_EPHEMERAL_PORT: u16 = 32_768;

/// A listening socket.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Socket {
    pub address: SocketAddr,
    /// `tcp` or `udp`.
    pub protocol: &'static str,
}

/// Returns the listening sockets of a process. UDP sockets at ports that the kernel has chosen send questions.
pub fn of_process(pid: u32) -> Vec<Socket> {
    let inodes = inodes(pid);
    let mut sockets = BTreeSet::new();
    for (file, state) in LISTENING {
        let protocol = &file[..3];
        let protocol = if protocol == "tcp" { "tcp" } else { "udp" };
        let table = std::fs::read_to_string(format!("/proc/{pid}/net/{file}")).unwrap_or_default();
        for line in table.lines().skip(1) {
            let fields: Vec<_> = line.split_whitespace().collect();
            if fields[3] == state && inodes.contains(fields[9]) {
                let address = parse_address(fields[1]);
                if protocol == "tcp" || address.port() < FIRST_EPHEMERAL_PORT {
                    sockets.insert(Socket { address, protocol });
                }
            }
        }
    }
    sockets.into_iter().collect()
}

fn inodes(pid: u32) -> BTreeSet<String> {
    let files = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("the files of the process").flatten();
    let links = files.filter_map(|file| std::fs::read_link(file.path()).ok());
    let socket =
        |link: std::path::PathBuf| Some(link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.to_owned());
    links.filter_map(socket).collect()
}

/// Parses an address as the kernel prints it: words of 32 bits in the machine's byte order.
fn parse_address(text: &str) -> SocketAddr {
    let (address, port) = text.split_once(':').expect("address:port");
    let words = (0..address.len() / 8).map(|word| u32::from_str_radix(&address[word * 8..word * 8 + 8], 16).unwrap());
    let octets: Vec<u8> = words.flat_map(u32::to_ne_bytes).collect();
    let address = match <[u8; 4]>::try_from(octets.as_slice()) {
        Ok(octets) => IpAddr::V4(Ipv4Addr::from(octets)),
        Err(_) => IpAddr::V6(Ipv6Addr::from(<[u8; 16]>::try_from(octets.as_slice()).unwrap())),
    };
    SocketAddr::new(address, u16::from_str_radix(port, 16).unwrap())
}
