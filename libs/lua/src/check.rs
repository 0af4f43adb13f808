//! Finds the faults of a script without running any of it, so that control and `isthmus analyze` can use this.

mod uses;

use std::fmt;

use mlua::{Lua, LuaOptions, StdLib};

pub(crate) use self::uses::declares_guard;
pub use self::uses::{VARIABLES, called_clusters, may_guard, strings, unavailable, warnings};
use crate::{
    failure::{self, CHUNK_NAME},
    instance::compile,
    limits::{MAX_MEMORY, MAX_SOURCE},
    tokens::{Token, tokens},
};

/// Characters of a line that a message quotes.
const MAX_QUOTE: usize = 60;

/// Something that is wrong with a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The line, from 1. `None`: the fault is one of the whole script.
    pub line: Option<usize>,
    /// What is wrong, and what to do.
    pub reason: String,
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(formatter, "line {line} of the script: {}", self.reason),
            None => formatter.write_str(&self.reason),
        }
    }
}

/// Compiles a script with the parser that will run it.
///
/// # Errors
/// Returns the first syntax error, or says that the script is too large.
pub fn syntax(source: &str) -> Result<(), Fault> {
    if source.len() > MAX_SOURCE {
        let reason = format!("the script has more than {} KiB; divide it among filters", MAX_SOURCE >> 10);
        return Err(Fault { line: None, reason });
    }
    stray_character(source).map_or(Ok(()), Err)?;
    let compiled = Lua::new_with(StdLib::NONE, LuaOptions::new()).and_then(|lua| {
        // LuaJIT's own allocator has no limit, and the size of the script bounds the parser well enough then.
        let _ = lua.set_memory_limit(MAX_MEMORY);
        compile(&lua, source).map(drop)
    });
    compiled.map_err(|error| syntax_fault(source, &failure::message(&error)))
}

/// LuaJIT takes any character beyond ASCII for a letter. So a no-break space becomes part of the name that follows it, and the
/// script fails only when it reaches that name.
fn stray_character(source: &str) -> Option<Fault> {
    tokens(source.strip_prefix('\u{feff}').unwrap_or(source)).into_iter().find_map(|(token, line)| {
        let Token::Word(word) = token else { return None };
        let stray = word.chars().find(|letter| !letter.is_ascii() && !letter.is_alphanumeric())?;
        let reason = format!(
            "it has the character U+{:04X}, which may be invisible and which Lua takes for a part of a name; type the \
             line again with plain spaces and quotes",
            u32::from(stray)
        );
        Some(Fault { line: Some(line), reason })
    })
}

/// Reads a message such as `script:3: 'end' expected near '<eof>'`.
fn syntax_fault(source: &str, message: &str) -> Fault {
    let located = message.strip_prefix(CHUNK_NAME).and_then(|rest| rest.strip_prefix(':')?.split_once(": "));
    let line = located.and_then(|(line, _)| line.parse::<usize>().ok());
    let mut reason = printable(located.map_or(message, |(_, reason)| reason), usize::MAX);
    let written = line.and_then(|line| source.lines().nth(line.checked_sub(1)?)).map(str::trim);
    if let Some(written) = written.filter(|written| !written.is_empty()) {
        reason.push_str(&format!(", in `{}`", printable(written, MAX_QUOTE)));
    }
    Fault { line, reason }
}

fn printable(text: &str, most: usize) -> String {
    text.chars().take(most).map(|letter| if letter.is_control() { ' ' } else { letter }).collect()
}
