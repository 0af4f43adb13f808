//! The threads that carry tunnels, one for each core. A tunnel and all its streams stay on one of them.
//!
//! A stream and its tunnel wake each other for each piece of data. On one thread this is an entry in a queue, and what
//! several streams send at once shares a datagram. Between two threads it would be a system call and a context switch,
//! which cost more than everything else that a gateway does for a small request.

use std::{
    io,
    net::SocketAddr,
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use isthmus_runtime::listen;
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::{Builder, Handle},
    sync::oneshot,
};

/// The runtimes that carry tunnels. Clones share them.
#[derive(Clone, Debug)]
pub struct Workers {
    first: Handle,
    others: Arc<[Handle]>,
    turn: Arc<AtomicUsize>,
}

/// Keeps the threads of the workers running until it is dropped.
#[derive(Debug)]
pub struct Threads {
    /// Their runtimes.
    pub workers: Workers,
    _stop: Vec<oneshot::Sender<()>>,
}

impl Threads {
    /// Starts the threads.
    ///
    /// # Errors
    /// If the system permits no more threads or files.
    pub fn start(count: NonZeroUsize) -> io::Result<Self> {
        let mut stops = Vec::new();
        let mut start = |index: usize| {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let handle = runtime.handle().clone();
            let (stop, stopped) = oneshot::channel::<()>();
            stops.push(stop);
            // The runtime ends when `stop` is dropped, and all its tasks with it.
            thread::Builder::new().name(format!("gateway-{index}")).spawn(move || drop(runtime.block_on(stopped)))?;
            io::Result::Ok(handle)
        };
        let first = start(0)?;
        let others = (1..count.get()).map(start).collect::<io::Result<_>>()?;
        Ok(Self { workers: Workers { first, others, turn: Arc::default() }, _stop: stops })
    }

    /// Uses the current runtime as the only worker.
    ///
    /// # Panics
    /// Outside of a runtime.
    #[must_use]
    pub fn current() -> Self {
        Self {
            workers: Workers { first: Handle::current(), others: Arc::default(), turn: Arc::default() },
            _stop: Vec::new(),
        }
    }
}

impl Workers {
    /// Returns their number.
    #[must_use]
    pub fn count(&self) -> usize {
        1 + self.others.len()
    }

    /// Returns the worker that also accepts on 15443/tcp and watches the paths.
    #[must_use]
    pub fn first(&self) -> &Handle {
        &self.first
    }

    /// Returns the time for which the average worker has had work. It includes the time in which it waited for a core.
    pub(crate) fn busy_time(&self) -> Duration {
        let each = (0..self.count()).map(|index| self.nth(index).metrics().worker_total_busy_duration(0));
        each.sum::<Duration>().div_f64(self.count() as f64)
    }

    /// Returns the index of the worker that calls it, or 0 on any other thread.
    pub(crate) fn current_index(&self) -> usize {
        (0..self.count()).find(|index| is_current(self.nth(*index))).unwrap_or(0)
    }

    /// Opens a listener for each worker, in their order, and returns their common address. The kernel spreads the connections.
    pub(crate) fn listen(&self, address: SocketAddr) -> io::Result<(SocketAddr, Vec<TcpListener>)> {
        // A socket belongs to the runtime in which it is opened.
        let _entered = self.first.enter();
        // Only a listener that shares nothing fails if another gateway has the port.
        let exclusive = listen::tcp(address)?;
        let address = exclusive.local_addr()?;
        if self.others.is_empty() {
            return Ok((address, vec![exclusive]));
        }
        drop(exclusive);
        let listen_on = |index| {
            let _entered = self.nth(index).enter();
            listen::tcp_shared(address)
        };
        Ok((address, (0..self.count()).map(listen_on).collect::<io::Result<_>>()?))
    }

    /// Returns each worker in turn.
    pub(crate) fn in_turn(&self) -> &Handle {
        self.nth(self.turn.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns the worker at this index, which wraps around.
    #[must_use]
    pub fn nth(&self, index: usize) -> &Handle {
        let among_others = (index % self.count()).checked_sub(1);
        among_others.and_then(|index| self.others.get(index)).unwrap_or(&self.first)
    }
}

/// Returns true if the caller runs on this worker.
pub(crate) fn is_current(worker: &Handle) -> bool {
    Handle::try_current().is_ok_and(|current| current.id() == worker.id())
}

/// Moves a connection from the current runtime to `worker`, so that its events arrive there.
///
/// # Errors
/// If the kernel has no memory to watch it.
pub fn move_to(worker: &Handle, tcp: TcpStream) -> io::Result<TcpStream> {
    if is_current(worker) {
        return Ok(tcp);
    }
    let detached = tcp.into_std()?;
    let _entered = worker.enter();
    TcpStream::from_std(detached)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn every_worker_accepts_and_no_second_gateway_gets_the_port() {
        let threads = Threads::start(NonZeroUsize::new(3).unwrap()).unwrap();
        let (address, listeners) = threads.workers.listen(([127, 0, 0, 1], 0).into()).unwrap();
        assert_eq!(threads.workers.listen(address).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        for (index, listener) in listeners.into_iter().enumerate() {
            let workers = threads.workers.clone();
            threads.workers.nth(index).spawn(async move {
                while let Ok((mut tcp, _)) = listener.accept().await {
                    tcp.write_u8(workers.current_index() as u8).await.unwrap();
                }
            });
        }
        let mut seen = BTreeSet::new();
        for _ in 0..64 {
            seen.insert(TcpStream::connect(address).await.unwrap().read_u8().await.unwrap());
        }
        assert_eq!(seen, BTreeSet::from([0, 1, 2]));
    }
}
