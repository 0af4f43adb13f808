//! The size of the terminal, for live views, and questions to its user.

use std::io::{self, IsTerminal, Write};

use isthmus_core::escape;

/// Returns true if somebody can see a question and answer it. A script that captures the output of a command often
/// leaves it the terminal as input, so the input alone does not tell.
pub fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks a question on standard error, and returns true if the answer is yes.
///
/// # Errors
/// Fails if the terminal cannot be written or read.
pub fn confirm(question: &str) -> io::Result<bool> {
    write!(io::stderr(), "{} [y/N] ", escape::line(question))?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    // The terminal echoes no line break for Ctrl-D.
    if !answer.ends_with('\n') {
        writeln!(io::stderr())?;
    }
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug)]
pub struct TerminalSize {
    /// Number of lines.
    pub rows: usize,
    /// Characters per line.
    pub columns: usize,
}

impl TerminalSize {
    /// Returns the current size of the terminal, or 80 × 24 if it is unknown.
    pub fn current() -> Self {
        let size =
            rustix::termios::tcgetwinsize(std::io::stdout()).ok().filter(|size| size.ws_row > 0 && size.ws_col > 0);
        size.map_or(Self { rows: 24, columns: 80 }, |size| Self {
            rows: size.ws_row.into(),
            columns: size.ws_col.into(),
        })
    }
}
