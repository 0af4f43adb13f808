//! Copies the bytes of connections. A half-close stays a half-close, and every break arrives as a reset.

use std::{io, time::Duration};

use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncWriteExt, BufReader},
    net::{
        TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

const BUFFER_BYTES: usize = 32 << 10;
/// The program's own keepalive probes end at the relay, so the relay has to notice a vanished server.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(10));

/// The connections on which the program may have written something that is not passed on yet.
#[derive(Clone, Default)]
pub(super) struct Streams(TaskTracker);

/// One of the [`Streams`].
pub(super) struct Stream(TaskTrackerToken);

impl Streams {
    pub(super) fn begin(&self) -> Stream {
        Stream(self.0.token())
    }

    pub(super) async fn flushed(&self) {
        // The last packets and connections of the program may still wait in the kernel.
        tokio::task::yield_now().await;
        self.0.close();
        self.0.wait().await;
    }
}

impl Stream {
    pub(super) async fn copy(self, mut program: TcpStream, mut server: TcpStream) {
        let _ = SockRef::from(&server).set_tcp_keepalive(&KEEPALIVE);
        let (from_program, to_program) = program.split();
        let (from_server, to_server) = server.split();
        let upload = async {
            let _unflushed = self.0;
            pass(from_program, to_server).await
        };
        // The download comes first, so that a server's last words are delivered before a failed write ends both.
        if tokio::try_join!(biased; pass(from_server, to_program), upload).is_err() {
            reset_on_close(&program, true);
            reset_on_close(&server, true);
        }
    }
}

async fn pass(from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
    to.as_ref().set_nodelay(true)?;
    // If the relay ends or is killed midway, the receiver must not see a clean end.
    reset_on_close(to.as_ref(), true);
    tokio::io::copy_buf(&mut BufReader::with_capacity(BUFFER_BYTES, from), &mut to).await?;
    reset_on_close(to.as_ref(), false);
    to.shutdown().await
}

pub(super) fn reset_on_close(stream: &TcpStream, is_reset: bool) {
    let _ = SockRef::from(stream).set_linger(is_reset.then_some(Duration::ZERO));
}
