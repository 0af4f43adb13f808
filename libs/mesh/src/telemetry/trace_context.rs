//! The trace headers of W3C Trace Context and of B3. A request leaves with its context in each format that it came with,
//! so that no header names an outdated parent.

/// All headers that carry trace context.
pub const HEADERS: [&str; 8] = [
    "traceparent",
    "tracestate",
    "b3",
    "x-b3-traceid",
    "x-b3-spanid",
    "x-b3-parentspanid",
    "x-b3-sampled",
    "x-b3-flags",
];

/// A set of header formats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Formats {
    /// `traceparent`.
    pub w3c: bool,
    /// `b3`.
    pub b3_single: bool,
    /// `x-b3-*`.
    pub b3_multiple: bool,
}

/// Identifies a span. Neither number is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanId {
    /// The ID of the trace.
    pub trace: u128,
    /// The ID of the span in it.
    pub span: u64,
}

/// What the headers of a request say. Malformed ones say nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Incoming {
    /// The span of the caller.
    pub parent: Option<SpanId>,
    /// The caller's decision on sampling.
    pub sampled: Option<bool>,
    /// The formats that say something.
    pub formats: Formats,
}

impl Incoming {
    /// Reads the context. `header` returns an empty text for a missing header. W3C takes precedence.
    pub fn read<'a>(header: impl Fn(&str) -> &'a str) -> Self {
        let w3c = traceparent(header("traceparent"));
        let mut parts = header("b3").split('-');
        let single = match [parts.next(), parts.next(), parts.next()].map(Option::unwrap_or_default) {
            [decision, "", ""] => b3("", "", decision),
            [trace, span, decision] => b3(trace, span, decision),
        };
        let decision = if header("x-b3-flags") == "1" { "d" } else { header("x-b3-sampled") };
        let multiple = b3(header("x-b3-traceid"), header("x-b3-spanid"), decision);
        let formats = Formats { w3c: w3c.is_some(), b3_single: single.is_some(), b3_multiple: multiple.is_some() };
        Self { formats, ..w3c.or(single).or(multiple).unwrap_or_default() }
    }
}

fn traceparent(text: &str) -> Option<Incoming> {
    let mut parts = text.split('-');
    let (version, trace, span, flags) = (hex(parts.next()?, 2)?, parts.next()?, parts.next()?, hex(parts.next()?, 2)?);
    // Only later versions may have further parts.
    let is_valid = version != 0xff && trace.len() == 32 && (version > 0 || parts.next().is_none());
    let parent = Some(span_id(trace, span)?);
    is_valid.then_some(Incoming { parent, sampled: Some(flags & 1 == 1), ..Incoming::default() })
}

fn b3(trace: &str, span: &str, decision: &str) -> Option<Incoming> {
    let sampled = match decision {
        "1" | "d" | "true" => Some(true),
        "0" | "false" => Some(false),
        _ => None,
    };
    let parent = span_id(trace, span);
    (parent.is_some() || sampled.is_some()).then_some(Incoming { parent, sampled, ..Incoming::default() })
}

fn span_id(trace: &str, span: &str) -> Option<SpanId> {
    let id = SpanId { trace: hex(trace, 32).or_else(|| hex(trace, 16))?, span: hex(span, 16)?.try_into().ok()? };
    (id.trace != 0 && id.span != 0).then_some(id)
}

fn hex(text: &str, digits: usize) -> Option<u128> {
    let is_valid = text.len() == digits && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    is_valid.then(|| u128::from_str_radix(text, 16).ok())?
}

/// Replaces each `x` by a hexadecimal digit of the number, the last one by the lowest.
fn fill<const N: usize>(mut text: [u8; N], mut number: u128) -> [u8; N] {
    for byte in text.iter_mut().rev().filter(|byte| **byte == b'x') {
        let digit = (number & 0xf) as u8;
        *byte = digit + if digit < 10 { b'0' } else { b'a' - 10 };
        number >>= 4;
    }
    text
}

/// Returns a UUID of version 4 for `x-request-id`.
#[must_use]
pub fn request_id(random: u128) -> [u8; 36] {
    fill(*b"xxxxxxxx-xxxx-4xxx-axxx-xxxxxxxxxxxx", random)
}

impl Formats {
    /// Calls `set` with each header that names a span as the parent.
    pub fn write(self, id: SpanId, is_sampled: bool, mut set: impl FnMut(&str, &[u8])) {
        let (trace, span) = (fill([b'x'; 32], id.trace), fill([b'x'; 16], id.span.into()));
        let decision: &[u8] = if is_sampled { b"1" } else { b"0" };
        if self.w3c {
            set("traceparent", &[b"00-", &trace[..], b"-", &span, b"-0", decision].concat());
        }
        // A trace ID of 64 bits keeps its length.
        let trace = trace.strip_prefix(&[b'0'; 16]).unwrap_or(&trace);
        if self.b3_single {
            set("b3", &[trace, &span, decision].join(&b'-'));
        }
        if self.b3_multiple {
            set("x-b3-traceid", trace);
            set("x-b3-spanid", &span);
            set("x-b3-sampled", decision);
        }
    }
}
