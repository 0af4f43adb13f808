//! Moves bytes from one TCP connection to another through a pipe, so that they stay in the kernel (splice(2)).
//!
//! Pipes count against a limit of the user (`fs.pipe-user-pages-soft`). So a pipe is borrowed only while bytes are in it, and
//! the bytes are copied if no pipe is free.

use std::{io, os::fd::OwnedFd};

use isthmus_http::batching::{return_spare_buffer, take_spare_buffer};
use parking_lot::Mutex;
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
use tokio::{
    io::Interest,
    net::TcpStream,
    sync::{Semaphore, SemaphorePermit},
};

const PIPE_SIZE: usize = 256 << 10;
/// Together they take an eighth of the kernel's default limit.
const MAX_PIPES: usize = 32;

#[derive(Debug)]
struct Pipe {
    output: OwnedFd,
    input: OwnedFd,
}

impl Pipe {
    /// Fails beyond the user's limit, where a pipe would get two pages only.
    fn new() -> io::Result<Self> {
        let (output, input) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
        fcntl_setpipe_size(&input, PIPE_SIZE)?;
        Ok(Self { output, input })
    }
}

/// A pool of pipes.
#[derive(Debug)]
pub(crate) struct Pipes {
    empty: Mutex<Vec<Pipe>>,
    loans: Semaphore,
}

impl Default for Pipes {
    fn default() -> Self {
        Self { empty: Mutex::default(), loans: Semaphore::new(MAX_PIPES) }
    }
}

/// Bytes that were read. Dropping them closes their pipe, so they never reach another connection.
pub(crate) struct Piece<'a> {
    /// 0 at the orderly end of the connection.
    pub(crate) length: usize,
    store: Store<'a>,
}

enum Store<'a> {
    Pipe { pipe: Pipe, _loan: SemaphorePermit<'a> },
    Buffer(Vec<u8>),
}

impl Pipes {
    /// Waits for the next bytes of a connection.
    pub(crate) async fn read(&self, from: &TcpStream) -> io::Result<Piece<'_>> {
        loop {
            from.readable().await?;
            let mut store = self.lend().unwrap_or_else(|| Store::Buffer(take_spare_buffer()));
            let read = match &mut store {
                // The pipe is empty, so only the socket can be what would block.
                Store::Pipe { pipe, .. } => from.try_io(Interest::READABLE, || {
                    Ok(splice(from, None, &pipe.input, None, PIPE_SIZE, SpliceFlags::NONBLOCK)?)
                }),
                Store::Buffer(buffer) => from.try_read_buf(buffer),
            };
            match read {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.take_back(store),
                read => return read.map(|length| Piece { length, store }),
            }
        }
    }

    /// Writes all bytes of a piece.
    pub(crate) async fn write(&self, piece: Piece<'_>, to: &TcpStream) -> io::Result<()> {
        let mut done = 0;
        while done < piece.length {
            to.writable().await?;
            let written = match &piece.store {
                Store::Pipe { pipe, .. } => to.try_io(Interest::WRITABLE, || {
                    Ok(splice(&pipe.output, None, to, None, piece.length - done, SpliceFlags::NONBLOCK)?)
                }),
                Store::Buffer(buffer) => to.try_write(buffer.get(done..).unwrap_or_default()),
            };
            match written {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => done += written?,
            }
        }
        self.take_back(piece.store);
        Ok(())
    }

    fn lend(&self) -> Option<Store<'_>> {
        let loan = self.loans.try_acquire().ok()?;
        let spare = self.empty.lock().pop();
        Some(Store::Pipe { pipe: spare.or_else(|| Pipe::new().ok())?, _loan: loan })
    }

    /// A pipe must be empty.
    fn take_back(&self, store: Store<'_>) {
        match store {
            Store::Pipe { pipe, .. } => self.empty.lock().push(pipe),
            Store::Buffer(buffer) => return_spare_buffer(buffer),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    async fn connected() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (client, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn bytes_arrive_whole_with_and_without_a_pipe_and_a_dropped_piece_goes_nowhere() {
        for count in [0, 1] {
            let pipes = Pipes { loans: Semaphore::new(count), ..Pipes::default() };
            let (mut sender, from) = connected().await;
            let (to, mut receiver) = connected().await;
            socket2::SockRef::from(&to).set_tcp_notsent_lowat(1000).unwrap();
            sender.write_all(b"dropped").await.unwrap();
            assert_eq!(pipes.read(&from).await.unwrap().length, 7);

            let sent: Vec<_> = (0..3_000_000_u32).map(|index| (index % 251) as u8).collect();
            let mut received = vec![0; sent.len()];
            let relay = async {
                let mut left = sent.len();
                while left > 0 {
                    let piece = pipes.read(&from).await?;
                    left -= piece.length;
                    pipes.write(piece, &to).await?;
                }
                io::Result::Ok(())
            };
            tokio::try_join!(sender.write_all(&sent), relay, receiver.read_exact(&mut received)).unwrap();
            assert!(received == sent);
            assert_eq!(pipes.empty.lock().len(), count);
            drop(sender);
            assert_eq!(pipes.read(&from).await.unwrap().length, 0);
        }
    }
}
