//! Copies the bytes of connections. A half-close stays a half-close, and every break arrives as a reset. The bytes of an
//! ended program are passed on for as long as their receiver takes some, as the kernel does for a closed socket.

use std::{
    io,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    time::sleep,
};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

const BUFFER_BYTES: usize = 32 << 10;
/// Without this limit, the kernel queues megabytes, and a slow receiver seems to stall until it has taken a third of them.
const MAX_UNSENT_BYTES: u32 = 256 << 10;
/// The program's own keepalive probes end at the relay, so the relay has to notice a vanished server.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(10));
/// How long a receiver may take nothing after the program's end. Linux gives a closed socket up within this time.
const STALL_TIMEOUT: Duration = Duration::from_secs(6 * 60);
/// A connection that is open and silent for this time after the program's end belongs to some other process.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// The connections on which the program may have written something that is not passed on yet.
#[derive(Clone, Default)]
pub(super) struct Streams {
    unflushed: TaskTracker,
    program_end: CancellationToken,
    /// The number of receivers that have failed or stalled after the program's end.
    cut: Arc<AtomicUsize>,
}

/// One of the [`Streams`].
pub(super) struct Stream {
    streams: Streams,
    unflushed: TaskTrackerToken,
}

/// Why one direction has ended early.
enum Failure {
    Read,
    Write(io::ErrorKind),
}

impl Streams {
    pub(super) fn begin(&self) -> Stream {
        Stream { streams: self.clone(), unflushed: self.unflushed.token() }
    }

    /// Completes when [`Self::flush`] is called.
    pub(super) async fn program_ended(&self) {
        self.program_end.cancelled().await;
    }

    /// Passes on what the ended program has written, and returns the number of connections on which that has failed.
    pub(super) async fn flush(&self) -> usize {
        // The last packets and connections of the program may still wait in the kernel.
        tokio::task::yield_now().await;
        self.program_end.cancel();
        self.unflushed.close();
        self.unflushed.wait().await;
        self.cut.load(Ordering::Relaxed)
    }

    async fn pass(&self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, silence: Duration) -> Result<(), Failure> {
        let _ = to.as_ref().set_nodelay(true);
        let mut buffer = Vec::with_capacity(BUFFER_BYTES);
        while self.limit(silence, from.read_buf(&mut buffer)).await.map_err(|_| Failure::Read)? > 0 {
            self.limit(STALL_TIMEOUT, to.write_all(&buffer)).await.map_err(|error| Failure::Write(error.kind()))?;
            buffer.clear();
        }
        reset_on_close(to.as_ref(), false);
        // If the receiver has gone, the other direction finds that out.
        let _ = to.shutdown().await;
        Ok(())
    }

    /// Limits the time that an operation may take once the program has ended.
    async fn limit<T>(&self, time: Duration, operation: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let expired = async {
            self.program_ended().await;
            sleep(time).await;
        };
        tokio::select! {
            biased;
            result = operation => result,
            () = expired => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    fn count_cut(&self) {
        if self.program_end.is_cancelled() {
            self.cut.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Stream {
    /// As [`Self::copy`], for a server that is not connected yet.
    pub(super) async fn copy_to(self, program: TcpStream, server: impl Future<Output = io::Result<TcpStream>>) {
        match self.streams.limit(STALL_TIMEOUT, server).await {
            Ok(server) => self.copy(program, server).await,
            Err(_) => self.streams.count_cut(),
        }
    }

    pub(super) async fn copy(self, mut program: TcpStream, mut server: TcpStream) {
        let _ = SockRef::from(&server).set_tcp_keepalive(&KEEPALIVE);
        let _ = SockRef::from(&server).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
        // If the relay ends or is killed midway, no receiver may see a clean end.
        reset_on_close(&program, true);
        reset_on_close(&server, true);
        let Self { streams, unflushed } = self;
        let (from_program, to_program) = program.split();
        let (from_server, to_server) = server.split();
        let mut upload = pin!(streams.pass(from_program, to_server, SILENCE_TIMEOUT));
        let mut download = pin!(streams.pass(from_server, to_program, Duration::MAX));
        let uploaded = tokio::select! {
            // The download comes first, so that a server's last words are delivered before a failed write ends both.
            biased;
            downloaded = &mut download => match downloaded {
                // A broken pipe follows an orderly close, so all bytes of the program are here and can be passed on.
                Ok(()) | Err(Failure::Write(io::ErrorKind::BrokenPipe)) => upload.await,
                Err(Failure::Write(_)) => return,
                Err(Failure::Read) => return streams.count_cut(),
            },
            uploaded = &mut upload => {
                if uploaded.is_ok() {
                    drop(unflushed);
                    let _ = download.await;
                }
                uploaded
            }
        };
        // A read fails if the program itself has reset the connection.
        if matches!(uploaded, Err(Failure::Write(_))) {
            streams.count_cut();
        }
    }
}

pub(super) fn reset_on_close(stream: &TcpStream, is_reset: bool) {
    let _ = SockRef::from(stream).set_linger(is_reset.then_some(Duration::ZERO));
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    async fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        SockRef::from(&listener).set_recv_buffer_size(128 << 10).unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_limit_begins_with_the_end_of_the_program_and_anew_with_each_write() {
        let streams = Streams::default();
        let write = |time| {
            streams.limit(STALL_TIMEOUT, async move {
                sleep(time).await;
                Ok(())
            })
        };
        write(2 * STALL_TIMEOUT).await.unwrap();
        streams.flush().await;
        for _ in 0..4 {
            write(STALL_TIMEOUT / 2).await.unwrap();
        }
        write(2 * STALL_TIMEOUT).await.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_receiver_gets_a_reset() {
        let streams = Streams::default();
        let (mut program, from_program) = pair().await;
        let (to_server, mut server) = pair().await;
        tokio::spawn(streams.begin().copy(from_program, to_server));
        tokio::spawn(async move { program.write_all(&vec![0; 2 << 20]).await });
        streams.flush().await;
        assert_eq!(server.read_to_end(&mut vec![]).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    }
}
