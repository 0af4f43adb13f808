//! Pure: reads the server blocks of a Corefile, by the rules of CoreDNS's own parser. Words are separated by white space,
//! `#` starts a comment outside of quotes, and a brace counts only as a word of its own.

use std::ops::RangeInclusive;

/// A server block.
#[derive(Debug)]
pub(super) struct Server {
    /// Its zones, each with an optional scheme and port, such as `dns://.:53`.
    pub keys: Vec<String>,
    /// The words of each line inside it, at any depth. A line that opens a block ends with the word `{`.
    pub directives: Vec<Vec<String>>,
    /// Its lines, counted from 0.
    pub lines: RangeInclusive<usize>,
}

impl Server {
    /// Returns the arguments of each directive with this name.
    pub fn arguments<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [String]> {
        let directives = self.directives.iter().filter_map(|words| words.split_first());
        directives.filter(move |(first, _)| *first == name).map(|(_, arguments)| arguments)
    }

    /// Returns true if it has a directive with this name.
    pub fn has(&self, name: &str) -> bool {
        self.arguments(name).next().is_some()
    }
}

/// The parts of a key of a server block.
pub(super) struct Key<'a> {
    /// False for DNS over TLS, HTTPS, gRPC and QUIC.
    pub is_plain_dns: bool,
    /// In lower case and without the final dot, so the root is empty.
    pub zone: String,
    /// A number, or a variable such as `{$PORT}`. `None` is the port of CoreDNS's command line.
    pub port: Option<&'a str>,
}

impl<'a> Key<'a> {
    pub fn parse(key: &'a str) -> Self {
        let (scheme, address) = key.split_once("://").unwrap_or(("dns", key));
        let (zone, port) = address.split_once(':').map_or((address, None), |(zone, port)| (zone, Some(port)));
        Self { is_plain_dns: scheme == "dns", zone: zone.trim_end_matches('.').to_ascii_lowercase(), port }
    }
}

struct Word {
    text: String,
    line: usize,
}

/// Returns `None` if a quote is not closed.
fn split_words(text: &str) -> Option<Vec<Word>> {
    let mut words = vec![];
    let mut line = 0;
    let mut chars = text.trim_start_matches('\u{feff}').chars().peekable();
    while let Some(first) = chars.next() {
        match first {
            '\n' => line += 1,
            '#' => while chars.next_if(|char| *char != '\n').is_some() {},
            '"' => {
                let mut text = String::new();
                loop {
                    match chars.next()? {
                        '"' => break,
                        '\\' => text.push(chars.next()?),
                        char => text.push(char),
                    }
                }
                let line_breaks = text.matches('\n').count();
                words.push(Word { text, line });
                line += line_breaks;
            }
            _ if first.is_whitespace() => {}
            _ => {
                let rest = std::iter::from_fn(|| chars.next_if(|char| !char.is_whitespace() && *char != '#'));
                words.push(Word { text: std::iter::once(first).chain(rest).collect(), line });
            }
        }
    }
    Some(words)
}

/// Returns the server blocks of a text. `None` if no block can be added to it: a quote or a brace is not closed, or it is a
/// single server without braces.
pub(super) fn parse(text: &str) -> Option<Vec<Server>> {
    let mut words = split_words(text)?.into_iter().peekable();
    let mut servers = vec![];
    while let Some(first) = words.next() {
        if first.text == "import" {
            while words.next_if(|word| word.line == first.line).is_some() {}
            continue;
        }
        let first_line = first.line;
        let keys = parse_keys(first, &mut words)?;
        let (directives, last_line) = parse_body(&mut words)?;
        servers.push(Server { keys, directives, lines: first_line..=last_line });
    }
    Some(servers)
}

/// Reads the keys and the opening brace.
fn parse_keys(first: Word, words: &mut impl Iterator<Item = Word>) -> Option<Vec<String>> {
    let mut keys = vec![];
    let mut word = first;
    while word.text != "{" {
        let next = words.next()?;
        // Only a comma continues the keys on the next line.
        let continues = next.line == word.line || next.text == "{" || word.text.ends_with(',');
        if !continues || word.text == "}" {
            return None;
        }
        keys.push(word.text.trim_end_matches(',').to_owned());
        word = next;
    }
    Some(keys)
}

/// Reads the directives and the closing brace, whose line it returns too.
fn parse_body(words: &mut impl Iterator<Item = Word>) -> Option<(Vec<Vec<String>>, usize)> {
    let mut directives: Vec<Vec<String>> = vec![];
    let mut depth = 0_usize;
    let mut open_line = None;
    loop {
        let Word { text, line } = words.next()?;
        if text == "}" {
            let Some(outer) = depth.checked_sub(1) else { return Some((directives, line)) };
            depth = outer;
            open_line = None;
            continue;
        }
        let opens_block = text == "{";
        match directives.last_mut().filter(|_| open_line == Some(line)) {
            Some(directive) => directive.push(text),
            None => directives.push(vec![text]),
        }
        depth += usize::from(opens_block);
        open_line = (!opens_block).then_some(line);
    }
}
