//! Breaks the connection with a local proxy that has vanished while data was on its way there.
//!
//! TCP keepalive probes only idle connections. With unacknowledged data the kernel tries for a quarter of an hour instead. On a
//! movable stream that is the usual case, even if the applications are silent: the other proxy acknowledges the last bytes of
//! the vanished proxy a second or two later. `TCP_USER_TIMEOUT` is no remedy, because it also ends a connection whose reader
//! only pauses.

use std::{os::fd::AsFd, pin::Pin, task::Context, time::Duration};

use isthmus_tcp::internal::{Activity, activity};
use tokio::{
    net::TcpStream,
    time::{Instant, Sleep, sleep},
};

/// The time after which [keepalive](isthmus_runtime::keepalive) ends an idle connection.
const MAX_SILENCE: Duration = Duration::from_secs(45);
/// The time in which the kernel of a live proxy in the same cluster answers a retransmission.
const ANSWER_TIME: Duration = Duration::from_millis(500);
/// The least time between two looks at a connection.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Watches one connection. It looks at a healthy one about twice a minute.
pub(crate) struct ProxyWatch {
    timer: Pin<Box<Sleep>>,
    max_silence: Duration,
}

impl ProxyWatch {
    pub(crate) fn new() -> Self {
        Self::with_limit(MAX_SILENCE)
    }

    fn with_limit(max_silence: Duration) -> Self {
        Self { timer: Box::pin(sleep(max_silence)), max_silence }
    }

    /// Looks at the connection if that is due. If the proxy has vanished, reads and writes fail as after a reset.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, proxy: &TcpStream) {
        while self.timer.as_mut().poll(cx).is_ready() {
            let pause = match activity(proxy.as_fd()) {
                Ok(activity) if !has_vanished(activity, self.max_silence) => {
                    self.max_silence.saturating_sub(activity.since_heard)
                }
                Ok(Activity { since_heard, .. }) => {
                    let address = proxy.peer_addr().ok();
                    let result = rustix::net::connect_unspec(proxy);
                    tracing::debug!(?address, ?since_heard, ?result, "a connection is reset: its proxy has vanished");
                    self.max_silence
                }
                // A sandbox may lack the option. Its own limit for retransmissions applies then.
                Err(_) => self.max_silence,
            };
            self.timer.as_mut().reset(Instant::now() + pause.max(MIN_INTERVAL));
        }
    }
}

fn has_vanished(activity: Activity, max_silence: Duration) -> bool {
    // A proxy whose buffer is full answers each retransmission, but those are up to two minutes apart.
    let is_unanswered = |since_sent| since_sent >= ANSWER_TIME && since_sent + ANSWER_TIME < activity.since_heard;
    activity.since_heard >= max_silence && activity.since_retransmission.is_some_and(is_unanswered)
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, io::ErrorKind};

    use socket2::{SockFilter, SockRef};
    use tokio::{io::AsyncWriteExt, net::TcpListener};

    use super::*;

    #[test]
    fn only_a_proxy_that_ignores_a_retransmission_has_vanished() {
        for (heard, retransmitted, expected) in [
            (45_000, Some(20_000), true),
            (44_000, Some(20_000), false),
            // It is idle, or its reader pauses.
            (100_000, None, false),
            // It has answered, and has no room.
            (100_000, Some(100_001), false),
            // Its answer is on the way.
            (100_000, Some(1), false),
        ] {
            let mut activity = Activity::default();
            activity.since_heard = Duration::from_millis(heard);
            activity.since_retransmission = retransmitted.map(Duration::from_millis);
            assert_eq!(has_vanished(activity, MAX_SILENCE), expected, "{activity:?}");
        }
    }

    #[tokio::test]
    async fn a_connection_breaks_if_its_proxy_vanishes_with_data_on_the_way() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut connection = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (proxy, _) = listener.accept().await.unwrap();
        // The one instruction `ret #0` drops every packet.
        SockRef::from(&proxy).attach_filter(&[SockFilter::new(6, 0, 0, 0)]).unwrap();
        connection.write_all(b"acknowledgement").await.unwrap();
        let mut watch = ProxyWatch::with_limit(Duration::ZERO);
        let broken = poll_fn(|cx| {
            watch.poll(cx, &connection);
            connection.poll_peek(cx, &mut tokio::io::ReadBuf::new(&mut [0]))
        });
        let read = tokio::time::timeout(Duration::from_secs(60), broken).await.unwrap();
        assert_eq!(read.unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
}
