//! Pure: writes the mesh's server block into a text, and removes it. All other bytes stay, so that a removal restores the
//! text from before.

use std::{collections::BTreeSet, net::IpAddr};

use super::{
    ZONE,
    syntax::{self, Key, Server},
};

/// The comments around the block begin with these words. Later releases must recognise them.
const BEGIN: &str = "# BEGIN isthmus";
const END: &str = "# END isthmus";

/// How far the mesh's block has come. Its first comment says so, which outlives control and is removed with the block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stage {
    /// CoreDNS has not answered through it yet.
    Trial,
    /// CoreDNS has answered through it.
    Confirmed,
    /// It did not start to work, so only its comments are left.
    Withdrawn,
}

impl Stage {
    pub(super) fn comment(self) -> String {
        let text = match self {
            Self::Trial => "control writes this block, and takes it back unless it starts to work",
            Self::Confirmed => "control writes this block, and reverts changes to it",
            Self::Withdrawn => "control took its block back, because it did not work; delete this line to try again",
        };
        format!("{BEGIN}: {text}")
    }

    pub(super) fn of(text: &str) -> Option<Self> {
        [Self::Trial, Self::Confirmed, Self::Withdrawn].into_iter().find(|stage| text.contains(&stage.comment()))
    }
}

/// The options of the cache that need CoreDNS 1.10. With `verify` the cache asks control first, and gives an expired answer
/// only if control does not respond.
pub(super) const STALE_OPTIONS: [&str; 2] = ["servfail 0s", "serve_stale 1h verify"];

/// Where CoreDNS listens. A block with another port would get no queries, and one with another address would not start.
#[derive(Debug, Default)]
pub(super) struct Listener {
    pub port: Option<String>,
    /// The arguments of each `bind` directive.
    pub binds: Vec<String>,
}

/// Returns the lines of the server block, without the comments.
///
/// By default the cache keeps everything for at least 5 s, but the records of pods live for 1 s.
pub(super) fn server_lines(listener: &Listener, address: IpAddr, serves_stale: bool) -> Vec<String> {
    let port = listener.port.as_ref().map(|port| format!(":{port}")).unwrap_or_default();
    let mut lines = vec![format!("{ZONE}{port} {{")];
    lines.extend(listener.binds.iter().map(|arguments| format!("    bind {arguments}")));
    let cache = ["    errors", "    cache {", "        success 9984 5 0", "        denial 9984 1 0"];
    lines.extend(cache.map(String::from));
    if serves_stale {
        lines.extend(STALE_OPTIONS.map(|option| format!("        {option}")));
    }
    lines.extend(["    }".to_owned(), format!("    forward . {address}"), "}".to_owned()]);
    lines
}

/// Returns the text with exactly one block of the mesh: where it was, or else at the end.
pub(super) fn with_block(text: &str, server_lines: &[String], comment: String) -> String {
    let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let block = [&[comment], server_lines, &[END.to_owned()]].concat().join(newline);
    let rest = without_block(text);
    let lines: Vec<_> = text.split_inclusive('\n').collect();
    let old_offset: usize =
        own_lines(&lines).first().map_or(text.len(), |first| lines.iter().take(*first).map(|line| line.len()).sum());
    match rest.split_at_checked(old_offset) {
        // A comment that someone has moved into another server block is no place for this one.
        Some((before, after)) if !after.is_empty() && syntax::parse(before).is_some() => {
            format!("{before}{block}{newline}{after}")
        }
        _ if rest.is_empty() || rest.ends_with('\n') => format!("{rest}{block}{newline}"),
        // The text ends without a newline as before, which tells the removal to take the added one away.
        _ => format!("{rest}{newline}{block}"),
    }
}

/// Returns the text without the mesh's block, or what is left of that.
pub(super) fn without_block(text: &str) -> String {
    let lines: Vec<_> = text.split_inclusive('\n').collect();
    let own = own_lines(&lines);
    let rest: String =
        lines.iter().enumerate().filter(|(index, _)| !own.contains(index)).map(|(_, line)| *line).collect();
    if text.ends_with('\n') {
        return rest;
    }
    rest.strip_suffix("\r\n").or_else(|| rest.strip_suffix('\n')).unwrap_or(&rest).to_owned()
}

/// Returns the numbers of the mesh's lines. Server blocks for other zones are not among them, even between the comments.
fn own_lines(lines: &[&str]) -> BTreeSet<usize> {
    let is = |index: usize, marker: &str| lines.get(index).is_some_and(|line| is_marker(line, marker));
    let markers: Vec<_> = (0..lines.len()).filter(|index| is(*index, BEGIN) || is(*index, END)).collect();
    let mut own: BTreeSet<_> = markers.iter().copied().collect();
    for (&begin, &end) in markers.iter().zip(markers.iter().skip(1)) {
        if !is(begin, BEGIN) || !is(end, END) {
            continue;
        }
        let start = begin + 1;
        match syntax::parse(&lines.get(start..end).unwrap_or_default().concat()) {
            Some(servers) => {
                let numbers = servers.into_iter().filter(is_only_for_zone).flat_map(|server| server.lines);
                own.extend(numbers.map(|number| start + number));
            }
            // An edit has broken the block, and with it the whole file.
            None => own.extend(start..end),
        }
    }
    // If one of the comments is lost, the other one still marks the block next to it.
    for server in syntax::parse(&lines.concat()).into_iter().flatten().filter(is_only_for_zone) {
        let follows_begin = server.lines.start().checked_sub(1).is_some_and(|above| is(above, BEGIN));
        if follows_begin || is(server.lines.end() + 1, END) {
            own.extend(server.lines);
        }
    }
    own
}

fn is_marker(line: &str, marker: &str) -> bool {
    line.trim().strip_prefix(marker).is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
}

fn is_only_for_zone(server: &Server) -> bool {
    matches!(server.keys.as_slice(), [key] if Key::parse(key).zone == ZONE)
}
