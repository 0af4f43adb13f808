//! Newer kernels show the user of a closed socket until its FIN is acknowledged, which usually takes 40 ms. A socket filter
//! could hold the FIN back for longer, but the newest kernels allow such filters only with a privilege.

use std::{
    io::{self, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    os::unix::fs::{MetadataExt, fchown},
    sync::LazyLock,
};

use isthmus_base::{socket_owner::SocketOwners, users::current_user_id};
use socket2::SockRef;

/// More than the smallest receive buffer takes.
const EXCESS_BYTES: usize = 8192;

/// Returns true if this kernel shows the user of a closed socket. It is tried, because distributions backport changes.
pub(super) fn shows_user() -> bool {
    static SHOWS_USER: LazyLock<bool> = LazyLock::new(|| try_closed_socket().unwrap_or(false));
    *SHOWS_USER
}

fn try_closed_socket() -> io::Result<bool> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    SockRef::from(&listener).set_recv_buffer_size(0)?;
    let to = listener.local_addr()?;
    let mut client = TcpStream::connect(to)?;
    let from = client.local_addr()?;
    // An older kernel shows the machine's root, who also owns /proc, and may have any number in a user namespace. So the
    // socket proves something only if it belongs to another user.
    let mut user = current_user_id();
    if user == std::fs::metadata("/proc")?.uid() {
        user ^= 1;
        fchown(&client, Some(user), None)?;
    }
    // The FIN waits behind these bytes, so the trial does not depend on time.
    client.set_nonblocking(true)?;
    client.write_all(&[0; EXCESS_BYTES])?;
    drop(client);
    Ok(SocketOwners::default().find_closing(from, to)? == Some(user))
}
