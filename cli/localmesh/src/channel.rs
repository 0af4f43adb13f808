//! A connection of the command socket. Each message is one line of JSON.

use std::fmt;

use anyhow::{Result, bail};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::UnixStream,
};

use crate::state::StateDir;

/// Longer requests are cut.
const MAX_REQUEST_BYTES: u64 = 64 * 1024;

/// The mesh cannot read a request, usually because it runs an earlier release than the command.
#[derive(Debug)]
pub(crate) struct UnknownCommand {
    pub(crate) reason: String,
}

impl UnknownCommand {
    /// Released meshes send an error as a text and nothing else, so this beginning of the text is part of the protocol. A
    /// field for the kind of error would not help, because the meshes that have to be recognised do not send it.
    const PREFIX: &str = "invalid command: ";

    fn from_response(error: &str) -> Option<Self> {
        error.strip_prefix(Self::PREFIX).map(|reason| Self { reason: reason.to_owned() })
    }
}

impl fmt::Display for UnknownCommand {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", Self::PREFIX, self.reason)
    }
}

impl std::error::Error for UnknownCommand {}

/// Either end of a connection.
pub(crate) struct Channel(BufReader<UnixStream>);

impl Channel {
    pub(crate) fn new(stream: UnixStream) -> Self {
        Self(BufReader::new(stream))
    }

    pub(crate) async fn connect(state: &StateDir) -> Result<Self> {
        UnixStream::connect(state.socket()).await.map(Self::new).map_err(|_| state.not_running())
    }

    pub(crate) async fn send(&mut self, message: &impl Serialize) -> Result<()> {
        Ok(self.0.write_all((serde_json::to_string(message)? + "\n").as_bytes()).await?)
    }

    /// Returns `None` if the client has closed the connection.
    pub(crate) async fn read_request(&mut self) -> Result<Option<String>> {
        let mut line = String::new();
        let length = (&mut self.0).take(MAX_REQUEST_BYTES).read_line(&mut line).await?;
        Ok((length > 0).then_some(line))
    }

    pub(crate) async fn respond(&mut self, result: Result<Value>) -> Result<()> {
        match result {
            Ok(result) => self.send(&json!({ "ok": result })).await,
            Err(reason) => self.send(&json!({ "error": isthmus_runtime::errors::chain(reason.as_ref()) })).await,
        }
    }

    /// Returns `None` if the mesh has stopped. The error is an [`UnknownCommand`] if the mesh could not read the request.
    pub(crate) async fn read_response(&mut self) -> Result<Option<Value>> {
        let mut line = String::new();
        match self.0.read_line(&mut line).await {
            // The mesh has ended before it had read everything.
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => return Ok(None),
            read => read?,
        };
        let Ok(response) = serde_json::from_str::<Value>(&line) else { return Ok(None) };
        match (response.get("ok"), response.get("error").and_then(Value::as_str)) {
            (Some(ok), _) => Ok(Some(ok.clone())),
            (None, Some(error)) => match UnknownCommand::from_response(error) {
                Some(unknown) => Err(unknown.into()),
                None => bail!("{error}"),
            },
            (None, None) => bail!("the mesh sent an invalid response; it may run another release"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_answer_of_a_released_mesh_to_an_unknown_request_has_its_own_type() {
        let (mesh, command) = UnixStream::pair().unwrap();
        let mut mesh = Channel::new(mesh);
        let mut command = Channel::new(command);
        for (text, is_unknown) in [("invalid command: missing field `ask`", true), ("the disk is full", false)] {
            mesh.send(&json!({ "error": text })).await.unwrap();
            let error = command.read_response().await.unwrap_err();
            assert_eq!(error.is::<UnknownCommand>(), is_unknown);
            assert_eq!(error.to_string(), text);
        }
    }
}
