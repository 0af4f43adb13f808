//! Finds the connections of a pod that were open before its rules. They go on without the proxy, so users must learn of them.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, BufRead, BufReader},
    net::{IpAddr, SocketAddr},
};

use isthmus_mesh::ports;

/// The sockets in the network namespace of the calling thread (proc_net(5)).
const TABLES: [&str; 2] = ["/proc/thread-self/net/tcp", "/proc/thread-self/net/tcp6"];
/// The most sockets that are read from each table.
const MAX_SOCKETS: usize = 65_536;
const ESTABLISHED: &str = "01";
const LISTENING: &str = "0A";

/// The connections with other hosts, by the inodes of their sockets.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Connections {
    pub(crate) inbound: BTreeSet<u64>,
    pub(crate) outbound: BTreeSet<u64>,
}

struct Socket {
    local: SocketAddr,
    remote: SocketAddr,
    is_listening: bool,
    inode: u64,
}

impl Connections {
    /// Reads those of the namespace of the calling thread.
    pub(crate) fn read() -> io::Result<Self> {
        let mut sockets = vec![];
        for path in TABLES {
            let file = match File::open(path) {
                // The kernel has no IPv6.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                result => result?,
            };
            for line in BufReader::new(file).lines().take(MAX_SOCKETS) {
                sockets.extend(parse_socket(&line?));
            }
        }
        Ok(Self::classify(&sockets))
    }

    fn classify(sockets: &[Socket]) -> Self {
        let ports: BTreeSet<_> = sockets.iter().filter(|it| it.is_listening).map(|it| it.local.port()).collect();
        let ends: BTreeSet<_> = sockets.iter().map(|socket| (socket.local, socket.remote)).collect();
        let mut connections = Self::default();
        for socket in sockets.iter().filter(|socket| !socket.is_listening) {
            // Both ends are in the pod also when the proxy dials the application from a client's address.
            let is_local = socket.local.ip().is_loopback() || ends.contains(&(socket.remote, socket.local));
            if is_local || socket.local.port() == ports::INBOUND {
                continue;
            }
            let is_inbound = ports.contains(&socket.local.port());
            let direction = if is_inbound { &mut connections.inbound } else { &mut connections.outbound };
            direction.insert(socket.inode);
        }
        connections
    }
}

/// Reads a line of a table. `None`: it is the heading, or no process has that socket open.
fn parse_socket(line: &str) -> Option<Socket> {
    let mut fields = line.split_whitespace().skip(1);
    let local = parse_address(fields.next()?)?;
    let remote = parse_address(fields.next()?)?;
    let state = fields.next().filter(|state| [ESTABLISHED, LISTENING].contains(state))?;
    let inode = fields.nth(5)?.parse().ok().filter(|inode| *inode != 0)?;
    Some(Socket { local, remote, is_listening: state == LISTENING, inode })
}

/// The kernel prints an address as words of 32 bits in the byte order of the machine.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = vec![];
    for start in (0..words.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(words.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let address = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(octets) => IpAddr::from(octets),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_connections_with_other_hosts_that_pass_the_proxy_by_count() {
        let lines = [
            ("00000000:0050 00000000:0000 0A", 1),
            ("0700000A:0050 0900000A:9000 01", 2),
            ("0700000A:9001 0900000A:0050 01", 3),
            ("0700000A:3A9E 0900000A:9002 01", 4),
            ("0900000A:9003 0700000A:0050 01", 5),
            ("0000000000000000FFFF00000700000A:0050 0000000000000000FFFF00000900000A:9003 01", 6),
            ("0100007F:9C41 0700000A:9004 01", 7),
            ("0700000A:9005 0900000A:0050 06", 0),
        ];
        let parse = |(ends, inode): (&str, u64)| parse_socket(&format!("0: {ends} 0:0 00:0 0 1000 0 {inode} 1"));
        let sockets: Vec<_> = lines.into_iter().filter_map(parse).collect();
        assert_eq!(Connections::classify(&sockets), Connections { inbound: [2].into(), outbound: [3].into() });
    }
}
