//! Finds where a script uses what Envoy has and the sandbox lacks.
//!
//! Such a use raises an error, which fails the request or skips the rest of the script. So it must be found before.
//! The search goes by names, and passes over those that the script defines itself.

use std::collections::BTreeSet;

use super::{Fault, printable};
use crate::{
    callback::Callback,
    tokens::{
        Token::{self, Symbol, Text, Word},
        tokens,
    },
};

/// The names for which `os.getenv` has a value. Istio sets them for its proxy.
pub const VARIABLES: [&str; 8] = [
    "HOSTNAME",
    "INSTANCE_IP",
    "ISTIO_META_CLUSTER_ID",
    "ISTIO_META_NODE_NAME",
    "ISTIO_META_WORKLOAD_NAME",
    "POD_NAME",
    "POD_NAMESPACE",
    "SERVICE_ACCOUNT",
];
const LIBRARIES: [&str; 6] = ["bit", "coroutine", "math", "os", "string", "table"];
const MISSING_LIBRARIES: [&str; 4] = ["ffi", "io", "jit", "package"];
const MISSING_FUNCTIONS: [&str; 3] = ["dofile", "loadfile", "newproxy"];
const LOADERS: [&str; 3] = ["dofile", "loadfile", "require"];
/// The methods that answer or change a message.
const GUARDING_METHODS: [&str; 5] = ["add", "remove", "replace", "respond", "setBytes"];
/// The ways to reach code by a name or a text that is computed.
const INDIRECTIONS: [&str; 4] = ["_G", "getfenv", "load", "loadstring"];
const OS_FUNCTIONS: [&str; 5] = ["clock", "date", "difftime", "getenv", "time"];
/// The methods of Envoy's objects that are not offered, each with what to use in its place.
const MISSING_METHODS: [(&[&str], &str); 5] = [
    (&["importPublicKey", "verifySignature"], "let a RequestAuthentication verify tokens"),
    (&["setUpstreamOverrideHost"], "set a header, and route by it in a VirtualService"),
    (&["stats"], "set dynamic metadata, and use it as a tag in a Telemetry"),
    (
        &["connectionStreamInfo", "drainConnectionUponCompletion", "dynamicTypedMetadata", "filterState", "route"],
        OTHER_METHODS,
    ),
    (
        &[
            "ciphersuiteId",
            "dnsSansLocalCertificate",
            "oidsLocalCertificate",
            "oidsPeerCertificate",
            "sessionId",
            "subjectLocalCertificate",
            "urlEncodedPemEncodedPeerCertificateChain",
            "virtualClusterName",
            "virtualHost",
        ],
        OTHER_METHODS,
    ),
];
/// The headers by which a script steers Envoy's router, and which the proxy does not read.
const ROUTER_HEADERS: [&str; 4] =
    ["x-envoy-max-retries", "x-envoy-retry-grpc-on", "x-envoy-retry-on", "x-envoy-upstream-rq-per-try-timeout-ms"];
const OTHER_METHODS: &str = "docs/traffic/lua.md lists those that are";
const SANDBOX: &str = "a script has no files, sockets or processes; use httpCall to ask a service";
const UNCHECKED_LOAD: &str = "what it loads cannot be checked, and a script has no files; paste the module's Lua into the \
                              script, or name a built-in library as in require('bit')";
/// Characters of a name that a message quotes.
const MAX_NAME: usize = 80;

/// Returns the first use of a library or a method that scripts do not have, or a guard that cannot be called.
#[must_use]
pub fn unavailable(source: &str) -> Option<Fault> {
    let script = Script::new(source);
    let missing = script.find(|before, tokens| script.why_unavailable(before, tokens)).next();
    // A second mention of the name may make the function global.
    let is_only_mention = || script.mentions(Callback::Request) == 1;
    missing.or_else(|| script.local(Callback::Request).filter(|_| is_only_mention() && may_guard(source)))
}

/// Returns what has less effect than its author will expect.
#[must_use]
pub fn warnings(source: &str) -> Vec<Fault> {
    let script = Script::new(source);
    let unset = script.find(|_, tokens| match tokens {
        [Word("os"), Symbol("."), Word("getenv"), Symbol("("), Text(name), Symbol(")"), ..]
            if !VARIABLES.contains(name) =>
        {
            let name = printable(name, MAX_NAME);
            Some(format!("os.getenv returns nil for {name}; it knows only {}", VARIABLES.join(", ")))
        }
        _ => None,
    });
    let mut faults: Vec<_> = unset.take(1).collect();
    let names = [Callback::Request, Callback::Response].map(Callback::name);
    faults.extend(script.local(Callback::Request).or_else(|| script.local(Callback::Response)));
    // The LuaJIT of this proxy accepts these operators, so scripts that are in use may have them.
    let unportable = script.find(|_, tokens| {
        let (written, usual) = match tokens {
            [Symbol("!"), Symbol("="), ..] => ("!=", "~="),
            [Symbol("!"), ..] => ("!", "not"),
            [Symbol("&"), Symbol("&"), ..] => ("&&", "and"),
            [Symbol("|"), Symbol("|"), ..] => ("||", "or"),
            _ => return None,
        };
        Some(format!("`{written}` is not Lua 5.1, so Envoy may refuse the script; write `{usual}`"))
    });
    faults.extend(unportable.take(1));
    let unread = script.find(|_, tokens| match tokens {
        [Word("add" | "replace"), Symbol("("), Text(name), ..] => {
            let header = ROUTER_HEADERS.iter().find(|header| header.eq_ignore_ascii_case(name))?;
            Some(format!("the proxy does not read {header}; set retries in a VirtualService"))
        }
        _ => None,
    });
    faults.extend(unread.take(1));
    if script.mentions(Callback::Request) + script.mentions(Callback::Response) == 0 {
        let reason = format!("the script has no effect; define the function {}", names.join(" or "));
        faults.push(Fault { line: None, reason });
    }
    faults
}

/// Returns true if a text is a script that may protect a service: it may answer requests, change what the service trusts,
/// or load code that does. The script need not be valid.
#[must_use]
pub fn may_guard(source: &str) -> bool {
    let has_callback = source.contains(Callback::Request.name());
    // Tokens would not do, because a stray quote hides the rest of a script from them.
    source.lines().any(|line| {
        if has_callback {
            return line_may_guard(line);
        }
        // The loaded code may define the callback.
        let argument = LOADERS.into_iter().find_map(|name| line.trim_start().strip_prefix(name));
        argument.is_some_and(|argument| argument.trim_start().starts_with(['(', '"', '\'']))
    })
}

fn line_may_guard(line: &str) -> bool {
    // Code may follow the end of a long comment.
    if line.trim_start().starts_with("--") && !line.contains("]]") {
        return false;
    }
    let calls_computed_method = line.contains("](");
    let mut words = line.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    calls_computed_method
        || words.any(|word| GUARDING_METHODS.contains(&word) || LOADERS.contains(&word) || INDIRECTIONS.contains(&word))
}

/// Returns true if a script may be a guard, and has the name `envoy_on_request` outside its comments and strings.
pub(crate) fn declares_guard(source: &str) -> bool {
    may_guard(source) && tokens(source).iter().any(|(token, _)| *token == Word(Callback::Request.name()))
}

/// Returns the clusters that are written as the first argument of `httpCall`, each with its line.
#[must_use]
pub fn called_clusters(source: &str) -> Vec<(String, usize)> {
    let script = Script::new(source);
    let calls = script.find(|_, tokens| match tokens {
        [Symbol(":"), Word("httpCall"), Symbol("("), Text(name), Symbol(","), ..] => Some(printable(name, usize::MAX)),
        _ => None,
    });
    calls.filter_map(|call| Some((call.reason, call.line?))).collect()
}

/// Returns the string literals of a script, with their escapes.
pub fn strings(source: &str) -> impl Iterator<Item = &str> {
    tokens(source).into_iter().filter_map(|(token, _)| if let Text(text) = token { Some(text) } else { None })
}

struct Script<'a> {
    tokens: Vec<Token<'a>>,
    lines: Vec<usize>,
    /// The variables and functions that it defines or tests for.
    defined: BTreeSet<&'a str>,
    /// The fields and methods that it defines or tests for.
    fields: BTreeSet<&'a str>,
}

impl<'a> Script<'a> {
    fn new(source: &'a str) -> Self {
        let (tokens, lines): (Vec<_>, Vec<_>) = tokens(source).into_iter().unzip();
        let suffixes = || (0..tokens.len()).filter_map(|at| tokens.get(at..));
        let defined = suffixes().flat_map(variables_defined_by).collect();
        let fields = suffixes().filter_map(field_defined_by).collect();
        Self { tokens, lines, defined, fields }
    }

    /// Asks `judge` at each token, with the token before and with all tokens from there.
    fn find(&self, judge: impl Fn(Option<&Token<'a>>, &[Token<'a>]) -> Option<String>) -> impl Iterator<Item = Fault> {
        self.lines.iter().enumerate().filter_map(move |(at, line)| {
            let (before, tokens) = self.tokens.split_at(at);
            Some(Fault { line: Some(*line), reason: judge(before.last(), tokens)? })
        })
    }

    fn mentions(&self, callback: Callback) -> usize {
        self.tokens.iter().filter(|token| matches!(token, Word(name) | Text(name) if *name == callback.name())).count()
    }

    /// Returns where a callback is defined as a local function.
    fn local(&self, callback: Callback) -> Option<Fault> {
        let name = callback.name();
        let mut faults = self.find(|_, tokens| {
            let is_local = tokens.starts_with(&[Word("local"), Word("function"), Word(name)]);
            is_local.then(|| format!("{name} is never called, because it is local; remove the word local"))
        });
        faults.next()
    }

    fn why_unavailable(&self, before: Option<&Token<'a>>, tokens: &[Token<'a>]) -> Option<String> {
        if let [Symbol(":"), Word(method), Symbol("(" | "{") | Text(_), ..] = tokens {
            let (_, remedy) = MISSING_METHODS.iter().find(|(names, _)| names.contains(method))?;
            return (!self.fields.contains(method)).then(|| format!("the method {method} is not offered; {remedy}"));
        }
        if renames_require(tokens) {
            return Some(UNCHECKED_LOAD.into());
        }
        let is_field = matches!(before, Some(Symbol("." | ":")));
        match tokens.strip_prefix(&[Word("_G"), Symbol(".")]).unwrap_or(tokens) {
            _ if is_field => None,
            [Word("require"), Symbol("("), Text(name), Symbol(")"), ..] | [Word("require"), Text(name), ..] => {
                let reason =
                    || format!("there is no module {}; paste its Lua into the script", printable(name, MAX_NAME));
                (!LIBRARIES.contains(name)).then(reason)
            }
            [Word("require"), Symbol("("), ..] if before != Some(&Word("function")) => Some(UNCHECKED_LOAD.into()),
            [Word("_G"), Symbol("["), Text(name), Symbol("]"), ..] if LOADERS.contains(name) => {
                Some(UNCHECKED_LOAD.into())
            }
            [Word(name), ..] if self.defined.contains(name) => None,
            [Word(library), Symbol("."), Word(field), ..] | [Word(library), Symbol("["), Text(field), ..]
                if is_missing(library, field) =>
            {
                Some(format!("{library}.{} is not offered, because {SANDBOX}", printable(field, MAX_NAME)))
            }
            [Word(name), ..] if MISSING_FUNCTIONS.contains(name) => {
                Some(format!("{name} is not offered, because {SANDBOX}"))
            }
            _ => None,
        }
    }
}

/// Returns true if the first tokens give `require` another name, under which its calls would not be found.
fn renames_require(tokens: &[Token<'_>]) -> bool {
    let [Word(name), Symbol("="), value @ ..] = tokens else { return false };
    match value.strip_prefix(&[Word("_G"), Symbol(".")]).unwrap_or(value) {
        // Libraries write `local require, type = require, type`, which keeps the name.
        [Word("require"), Symbol("(" | "," | "==" | "~") | Text(_) | Word("and"), ..] => false,
        [Word("require"), ..] => *name != "require",
        _ => false,
    }
}

/// Returns the variables that the first tokens define, or ask for as libraries do before they use something.
fn variables_defined_by<'a>(tokens: &[Token<'a>]) -> Vec<&'a str> {
    let mut list = match tokens {
        // `local io = io` only gives the missing library a shorter way.
        [Word("local"), Word(name), Symbol("="), Word(value), ..] | [Word(name), Symbol("="), Word(value), ..]
            if name == value =>
        {
            return vec![];
        }
        [Word(name), Symbol("=" | "==" | "~") | Word("and" | "or" | "then"), ..]
        | [Word(name), Symbol(","), Word(_), Symbol("="), ..]
        | [Word("type"), Symbol("("), Word(name), Symbol(")"), ..] => return vec![*name],
        [Word("local" | "for"), list @ ..] => list,
        [Word("function"), rest @ ..] => {
            let head = rest.iter().take_while(|token| !matches!(token, Symbol(")") | Word("function")));
            return head.filter_map(|token| if let Word(name) = token { Some(*name) } else { None }).collect();
        }
        _ => return vec![],
    };
    let mut names = vec![];
    while let [Word(name), rest @ ..] = list {
        names.push(*name);
        list = rest.strip_prefix(&[Symbol(",")]).unwrap_or_default();
    }
    names
}

fn field_defined_by<'a>(tokens: &[Token<'a>]) -> Option<&'a str> {
    match tokens {
        [Word("function"), Word(_), Symbol("." | ":"), Word(name), ..]
        | [Symbol("." | "{" | ","), Word(name), Symbol("="), ..]
        | [Symbol("."), Word(name), Symbol("==" | "~" | ")") | Word("and" | "then"), ..] => Some(*name),
        _ => None,
    }
}

fn is_missing(library: &str, field: &str) -> bool {
    match library {
        "debug" => field != "traceback",
        "os" => !OS_FUNCTIONS.contains(&field),
        "string" => field == "dump",
        _ => MISSING_LIBRARIES.contains(&library),
    }
}
