//! The size of the terminal, for live views.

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
