//! Finds out whether a client has left while a switchover held its connection. Such a client repeats its write on another
//! connection, so the late delivery of the first write could overwrite a confirmed value.
//!
//! A close cannot be told from a half-close. So the client gets a reset, and cannot believe that its bytes have arrived.

use std::time::{Duration, Instant};

use isthmus_http::{Rewind, Transport};
use isthmus_mesh::name::ServiceName;

use crate::worker::gates::Gates;

pub(super) const REASON: &str = "the client has closed its connection during a switchover";
/// A client that has nothing more to send closes its half right after its bytes. A client that closes later has given up.
const HALF_CLOSE_DELAY: Duration = Duration::from_millis(100);

/// The most bytes behind which the end of the connection is looked for.
const MAX_WAITING_BYTES: usize = 1 << 20;
/// The client's kernel may have waited for room, and needs a moment to send the rest.
const QUIET_TIME: Duration = Duration::from_millis(10);

/// Completes if the client leaves while its connection is being opened in a switchover. Otherwise the release would open a
/// connection for every client that has given up, and these would delay the clients that still wait.
pub(super) async fn leaves(client: &mut Rewind<impl Transport>, gates: &Gates, service: &ServiceName) {
    let began = Instant::now();
    while client.buffer().len() < MAX_WAITING_BYTES {
        if matches!(client.fill().await, Ok(0) | Err(_)) {
            if gates.is_switching(service) || gates.has_just_changed(service) && began.elapsed() >= HALF_CLOSE_DELAY {
                return;
            }
            break;
        }
    }
    std::future::pending().await
}

/// Returns true if the client has closed its half, or has sent so much that this cannot be known. Its bytes stay readable.
pub(super) async fn has_left(client: &mut Rewind<impl Transport>) -> bool {
    while client.buffer().len() < MAX_WAITING_BYTES {
        match tokio::time::timeout(QUIET_TIME, client.fill()).await {
            Ok(Ok(0) | Err(_)) => return true,
            Ok(Ok(_)) => {}
            Err(_) => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_end_of_a_connection_is_found_behind_its_waiting_bytes() {
        for (length, closes, expected) in
            [(0, false, false), (5, false, false), (5, true, true), (2 << 20, false, true)]
        {
            let (mut application, client) = duplex(4 << 20);
            application.write_all(&vec![1; length]).await.unwrap();
            if closes {
                application.shutdown().await.unwrap();
            }
            let mut client = Rewind::new(client);
            assert_eq!(has_left(&mut client).await, expected, "{length} bytes");
            assert!(expected || client.buffer().len() == length);
        }
    }
}
