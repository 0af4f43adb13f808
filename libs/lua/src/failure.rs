//! How a run can fail, and the texts of Lua's errors.

use crate::limits::MAX_RUNS;

/// The name of a script in Lua's messages, which begin with it and the line.
pub(crate) const CHUNK_NAME: &str = "script";
/// Bytes of a message that are kept.
const MAX_MESSAGE: usize = 1024;

/// Why a run did not reach the end of its function.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The function has raised an error.
    #[error("{0}")]
    Error(String),
    /// The code outside the functions has raised an error.
    #[error("it does not load: {0}")]
    Load(String),
    /// It has exceeded its CPU time.
    #[error("it has used up its CPU time")]
    Time,
    /// It has exceeded its memory, or what the other runs have left.
    #[error("it is out of memory")]
    Memory,
    /// It has exhausted its stack.
    #[error("its calls are nested too deeply")]
    Stack,
    /// There is no room for a further run.
    #[error("too many of its requests are open; the limit is {MAX_RUNS} for each worker")]
    Overflow,
}

impl Failure {
    /// Returns the limit that an error of LuaJIT with this text stands for.
    pub(crate) fn of_limit(text: &[u8]) -> Option<Self> {
        if text == b"not enough memory" {
            return Some(Self::Memory);
        }
        // The position of the call may stand before it.
        (text == b"stack overflow" || text.ends_with(b": stack overflow")).then_some(Self::Stack)
    }

    /// Returns its label in metrics.
    #[must_use]
    pub fn label(&self) -> &'static str {
        match self {
            Self::Error(_) => "error",
            Self::Load(_) => "load",
            Self::Time => "time",
            Self::Memory => "memory",
            Self::Stack => "stack",
            Self::Overflow => "overflow",
        }
    }
}

impl From<mlua::Error> for Failure {
    fn from(error: mlua::Error) -> Self {
        if is_out_of_memory(&error) {
            return Self::Memory;
        }
        let text = message(&error);
        Self::of_limit(text.as_bytes()).unwrap_or(Self::Error(text))
    }
}

fn is_out_of_memory(error: &mlua::Error) -> bool {
    match error {
        mlua::Error::CallbackError { cause, .. } => is_out_of_memory(cause),
        _ => matches!(error, mlua::Error::MemoryError(_) | mlua::Error::StackError),
    }
}

/// Returns the text of an error with the line of the script, but without a traceback.
pub(crate) fn message(error: &mlua::Error) -> String {
    let mut text = match error {
        mlua::Error::RuntimeError(text) | mlua::Error::SyntaxError { message: text, .. } => {
            text.split("\nstack traceback:").next().unwrap_or_default().to_owned()
        }
        mlua::Error::CallbackError { cause, traceback } => {
            let cause = message(cause);
            match position_in(traceback) {
                Some(position) if !cause.starts_with(CHUNK_NAME) => format!("{position} {cause}"),
                _ => cause,
            }
        }
        // As in Lua's own messages, the object of a method does not count as an argument.
        mlua::Error::BadArgument { to: Some(method), pos, cause, .. } if method.contains('.') && *pos > 1 => {
            let name = method.rsplit('.').next().unwrap_or(method);
            format!("bad argument #{} to '{name}' ({cause})", pos - 1)
        }
        other => other.to_string(),
    };
    text.truncate(text.floor_char_boundary(MAX_MESSAGE));
    text
}

/// Returns the innermost position in the script, such as `script:12:`.
fn position_in(traceback: &str) -> Option<&str> {
    let mut frames = traceback.lines().filter_map(|line| line.split_whitespace().next());
    frames.find(|frame| frame.starts_with(CHUNK_NAME))
}
