//! Measures a tunnel with streams that end in the remote gateway: what it carries, and how long an echo takes.

use std::{io, sync::Arc, time::Duration};

use isthmus_wire::tunnel::{Accept, Header, Purpose, Reason};
use tokio::{
    io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream},
    sync::Semaphore,
    time::{Instant, timeout, timeout_at},
};

use crate::{pipe, refusal::refuse, stream::Stream, throttling::Direction, tunnel::Tunnel};

/// The longest measurement.
pub const MAX_DURATION: Duration = Duration::from_secs(30);
/// The longest time until the remote gateway accepts a stream.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the receiver of an upload tells what it has got.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);
/// The pause between two echoes.
const ECHO_INTERVAL: Duration = Duration::from_millis(10);
/// The bytes that are read or written at once.
const BLOCK_SIZE: usize = 64 * 1024;

/// The result of a transfer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Transfer {
    /// The bytes that arrived.
    pub bytes: u64,
    /// Their rate, without the first quarter of the time, in which the sender finds its speed.
    pub bits_per_second: f64,
}

/// Serves a measurement of a peer, if one of `permits` is free.
pub async fn serve(mut stream: Stream, purpose: Purpose, permits: &Semaphore) {
    let Ok(_permit) = permits.try_acquire() else {
        return stream.refuse(refuse(Reason::Overloaded, "the remote gateway serves too many measurements")).await;
    };
    stream.accept(Accept::default()).await;
    let socket = pipe::into_socket(stream);
    let serving = async {
        match purpose {
            Purpose::Source => send_zeros(socket).await,
            Purpose::Sink => discard(socket).await,
            _ => {
                let (mut from, mut to) = tokio::io::split(socket);
                tokio::io::copy(&mut from, &mut to).await.map(drop)
            }
        }
    };
    // The peer ends a measurement by leaving.
    let _ = timeout(MAX_DURATION + 2 * ANSWER_TIMEOUT, serving).await;
}

async fn send_zeros(mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let zeros = vec![0; BLOCK_SIZE];
    loop {
        to.write_all(&zeros).await?;
    }
}

/// Reads everything, and writes the number of bytes so far at intervals.
async fn discard(mut socket: DuplexStream) -> io::Result<()> {
    let mut block = vec![0; BLOCK_SIZE];
    let mut total = 0;
    let mut told_at = Instant::now();
    loop {
        match socket.read(&mut block).await? {
            0 => return Ok(()),
            read => total += read as u64,
        }
        if told_at.elapsed() >= PROGRESS_INTERVAL {
            told_at = Instant::now();
            socket.write_u64(total).await?;
        }
    }
}

async fn open(tunnel: &Arc<Tunnel>, purpose: Purpose) -> io::Result<DuplexStream> {
    let header = Header { purpose: purpose.into(), ..Header::default() };
    let answer = timeout(ANSWER_TIMEOUT, Stream::open(tunnel, header, &[])).await;
    let answer = answer.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the remote gateway does not answer"))?;
    let (stream, _) = answer.map_err(io::Error::other)?.map_err(|refused| io::Error::other(refused.detail))?;
    Ok(pipe::into_socket(stream))
}

/// Fills a tunnel for `duration`, or until `max_bytes` have arrived.
///
/// # Errors
/// If the stream is refused or breaks.
pub async fn transfer(
    tunnel: &Arc<Tunnel>,
    direction: Direction,
    duration: Duration,
    max_bytes: u64,
) -> io::Result<Transfer> {
    let is_upload = direction == Direction::Upload;
    let socket = open(tunnel, if is_upload { Purpose::Sink } else { Purpose::Source }).await?;
    let (mut from, to) = tokio::io::split(socket);
    let began = Instant::now();
    let mut total = 0;
    let mut warm_up = (began, 0);
    let counting = async {
        let mut block = vec![0; BLOCK_SIZE];
        while total < max_bytes {
            total = if is_upload { from.read_u64().await? } else { total + read_some(&mut from, &mut block).await? };
            if began.elapsed() < duration / 4 && total < max_bytes / 4 {
                warm_up = (Instant::now(), total);
            }
        }
        io::Result::Ok(())
    };
    tokio::select! {
        counted = timeout_at(began + duration, counting) => counted.unwrap_or(Ok(()))?,
        sent = send_zeros(to), if is_upload => sent?,
    }
    let (warm_at, warm_bytes) = warm_up;
    let bits_per_second = total.saturating_sub(warm_bytes) as f64 * 8.0 / warm_at.elapsed().as_secs_f64();
    Ok(Transfer { bytes: total, bits_per_second })
}

async fn read_some(from: &mut (impl AsyncReadExt + Unpin), block: &mut [u8]) -> io::Result<u64> {
    match from.read(block).await? {
        0 => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the tunnel broke")),
        read => Ok(read as u64),
    }
}

/// Sends one small echo after the other for `duration`, and returns their round trips.
///
/// # Errors
/// If the stream is refused or breaks.
pub async fn echoes(tunnel: &Arc<Tunnel>, duration: Duration) -> io::Result<Vec<Duration>> {
    let mut socket = open(tunnel, Purpose::Echo).await?;
    let end = Instant::now() + duration;
    let mut round_trips = Vec::new();
    while Instant::now() < end {
        let sent_at = Instant::now();
        socket.write_u64(0).await?;
        // The last echo is awaited too, because leaving it out would hide the slowest one.
        let echo = timeout_at(end + ANSWER_TIMEOUT, socket.read_u64()).await;
        echo.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the remote gateway stopped answering"))??;
        round_trips.push(sent_at.elapsed());
        tokio::time::sleep(ECHO_INTERVAL).await;
    }
    Ok(round_trips)
}
