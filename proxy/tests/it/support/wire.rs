//! HTTP/1.1 messages as they are on the wire. The reader changes nothing: heads and trailers are the lines that came.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt};

/// Why a connection gives no more bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Closed,
    Reset,
    /// Nothing came for as long as the reader waits.
    Silence,
    /// The bytes are no HTTP/1.1.
    Malformed,
}

/// The start line and the lines of headers, without their line ends.
#[derive(Clone, Debug, Default)]
pub struct Head {
    pub start: Vec<u8>,
    pub lines: Vec<Vec<u8>>,
}

/// How the end of a body is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    None,
    Length(usize),
    Chunked,
    UntilClose,
}

/// A body and what ended it. `None`: it is complete.
#[derive(Clone, Debug, Default)]
pub struct Body {
    pub bytes: Vec<u8>,
    pub trailers: Vec<Vec<u8>>,
    pub cut: Option<End>,
}

/// Returns the name of a header line in lower case, and its value without spaces around it.
pub fn split_line(line: &[u8]) -> (String, String) {
    let text = String::from_utf8_lossy(line);
    let (name, value) = text.split_once(':').unwrap_or((&text, ""));
    (name.to_ascii_lowercase(), value.trim().to_owned())
}

impl Head {
    /// Returns the values of a header, with one entry for each element of a list.
    pub fn elements(&self, name: &str) -> Vec<String> {
        let lines = self.lines.iter().map(|line| split_line(line)).filter(|(found, _)| found == name);
        lines
            .flat_map(|(_, value)| value.split(',').map(|one| one.trim().to_ascii_lowercase()).collect::<Vec<_>>())
            .collect()
    }

    /// Returns a word of the start line.
    pub fn word(&self, index: usize) -> String {
        String::from_utf8_lossy(self.start.split(|byte| *byte == b' ').nth(index).unwrap_or_default()).into_owned()
    }

    /// Returns true if the connection ends after this message (RFC 9112, 9.3).
    pub fn closes(&self) -> bool {
        let options = self.elements("connection");
        let has = |option: &str| options.iter().any(|found| found == option);
        has("close") || (self.start.windows(8).any(|part| part == b"HTTP/1.0") && !has("keep-alive"))
    }

    /// Returns the framing of a request (RFC 9112, 6.3).
    pub fn request_framing(&self) -> Framing {
        self.explicit_framing().unwrap_or(Framing::None)
    }

    /// Returns the framing of the response to a request with this method.
    pub fn response_framing(&self, method: &str) -> Framing {
        let status = self.word(1);
        let has_none = method == "HEAD" || status.starts_with('1') || status == "204" || status == "304";
        if has_none || (method == "CONNECT" && status.starts_with('2')) {
            return Framing::None;
        }
        self.explicit_framing().unwrap_or(Framing::UntilClose)
    }

    fn explicit_framing(&self) -> Option<Framing> {
        if self.elements("transfer-encoding").iter().any(|coding| coding == "chunked") {
            return Some(Framing::Chunked);
        }
        Some(Framing::Length(self.elements("content-length").first()?.parse().ok()?))
    }
}

/// Reads messages from a connection.
pub struct Reader<R> {
    from: R,
    buffer: Vec<u8>,
    patience: Option<Duration>,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    /// `patience` limits how long it waits for the next bytes.
    pub fn new(from: R, patience: Option<Duration>) -> Self {
        Self { from, buffer: vec![], patience }
    }

    /// Returns the connection, in order to write to it.
    pub fn stream(&mut self) -> &mut R {
        &mut self.from
    }

    /// Waits for more bytes.
    async fn fill(&mut self) -> Result<(), End> {
        let reading = self.from.read_buf(&mut self.buffer);
        let read = match self.patience {
            None => reading.await,
            Some(patience) => tokio::time::timeout(patience, reading).await.map_err(|_| End::Silence)?,
        };
        match read {
            Ok(0) => Err(End::Closed),
            Ok(_) => Ok(()),
            Err(_) => Err(End::Reset),
        }
    }

    /// Returns the next line without its end, which may be a line feed alone (RFC 9112, 2.2).
    async fn line(&mut self) -> Result<Vec<u8>, End> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                let mut line: Vec<_> = self.buffer.drain(..=searched + end).collect();
                line.pop();
                line.pop_if(|last| *last == b'\r');
                return Ok(line);
            }
            searched = self.buffer.len();
            self.fill().await?;
        }
    }

    async fn lines(&mut self) -> Result<Vec<Vec<u8>>, End> {
        let mut lines = vec![];
        loop {
            match self.line().await? {
                line if line.is_empty() => return Ok(lines),
                line => lines.push(line),
            }
        }
    }

    /// Returns the next head. Empty lines before it are passed over (RFC 9112, 2.2).
    pub async fn head(&mut self) -> Result<Head, End> {
        let mut start = self.line().await?;
        while start.is_empty() {
            start = self.line().await?;
        }
        Ok(Head { start, lines: self.lines().await? })
    }

    /// Returns the next bytes, fewer if the connection ends before.
    pub async fn bytes(&mut self, count: usize) -> (Vec<u8>, Option<End>) {
        while self.buffer.len() < count {
            if let Err(end) = self.fill().await {
                return (std::mem::take(&mut self.buffer), Some(end));
            }
        }
        (self.buffer.drain(..count).collect(), None)
    }

    /// Returns the body that follows a head.
    pub async fn body(&mut self, framing: Framing) -> Body {
        match framing {
            Framing::None => Body::default(),
            Framing::Length(length) => {
                let (bytes, cut) = self.bytes(length).await;
                Body { bytes, cut, ..Body::default() }
            }
            Framing::UntilClose => {
                let (bytes, end) = self.bytes(usize::MAX).await;
                Body { bytes, cut: end.filter(|end| *end != End::Closed), ..Body::default() }
            }
            Framing::Chunked => {
                let mut body = Body::default();
                body.cut = self.chunks(&mut body).await.err();
                body
            }
        }
    }

    async fn chunks(&mut self, body: &mut Body) -> Result<(), End> {
        loop {
            let line = String::from_utf8_lossy(&self.line().await?).into_owned();
            let size = line.split(';').next().unwrap_or_default().trim();
            let size = usize::from_str_radix(size, 16).map_err(|_| End::Malformed)?;
            if size == 0 {
                body.trailers = self.lines().await?;
                return Ok(());
            }
            let (bytes, end) = self.bytes(size).await;
            body.bytes.extend_from_slice(&bytes);
            end.map_or(Ok(()), Err)?;
            if !self.line().await?.is_empty() {
                return Err(End::Malformed);
            }
        }
    }
}
