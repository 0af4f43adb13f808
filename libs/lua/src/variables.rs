//! Finds out whether one request of a script can leave something for the next one.
//!
//! A script that cannot do so behaves the same in any number of Lua states, so its requests need not wait for a slow one.
//! In doubt a script counts as stateful, which costs only that waiting.

use std::collections::BTreeSet;

use crate::tokens::{
    Token::{self, Symbol, Text, Word},
    tokens,
};

/// These reach variables without naming them.
const REFLECTION: [&str; 6] = ["_G", "getfenv", "getmetatable", "load", "loadstring", "setfenv"];
/// These change an object without an assignment, or return an object that changes itself.
const MUTATORS: [&str; 8] = ["coroutine", "gmatch", "insert", "move", "rawset", "remove", "setmetatable", "sort"];
/// These are tables that outlive a request, or return such a table.
const LIBRARIES: [&str; 9] =
    ["EnvoyTimestampResolution", "bit", "coroutine", "debug", "math", "os", "require", "string", "table"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Function,
    Block,
    Constructor,
}

struct Scope<'a> {
    kind: Kind,
    locals: BTreeSet<&'a str>,
}

#[derive(Default)]
struct Search<'a> {
    scopes: Vec<Scope<'a>>,
    /// True if a function assigns to anything but its own local variables and their fields.
    changes_variables: bool,
    changes_objects: bool,
    /// True if a local variable might refer to an object that outlives the request.
    has_lasting_objects: bool,
}

/// Returns true if the functions of a script may change something that outlives a request.
pub(crate) fn is_stateful(source: &str) -> bool {
    let all: Vec<_> = tokens(source).into_iter().map(|(token, _)| token).collect();
    let mut search = Search::default();
    let mut position = 0;
    while let Some((before, [token, after @ ..])) = all.split_at_checked(position) {
        position += 1 + search.read(before, *token, after);
    }
    search.changes_variables || search.changes_objects && search.has_lasting_objects
}

impl<'a> Search<'a> {
    /// Reads a token. Returns how many of the following tokens it has read too.
    fn read(&mut self, before: &[Token<'a>], token: Token<'a>, after: &[Token<'a>]) -> usize {
        let is_in_function = self.scopes.iter().any(|scope| scope.kind == Kind::Function);
        let may_create_object =
            matches!((before, token), (_, Symbol("(" | "{")) | ([.., Word(_) | Symbol("]")], Text(_)));
        self.has_lasting_objects |= may_create_object && !is_in_function;
        match token {
            Word("function") => {
                let name_length = after.iter().take_while(|token| **token != Symbol("(")).count();
                self.changes_variables |= is_in_function && name_length > 0 && before.last() != Some(&Word("local"));
                self.open(Kind::Function);
                return name_length + 1 + self.declare(after.get(name_length + 1..).unwrap_or_default());
            }
            Word("local") if after.first() != Some(&Word("function")) => return self.declare(after),
            Word("for") if after.get(1) == Some(&Symbol("=")) => return 2,
            Word("do" | "then" | "repeat") => self.open(Kind::Block),
            Symbol("{") => self.open(Kind::Constructor),
            Word("end" | "until" | "elseif") | Symbol("}") => drop(self.scopes.pop()),
            Word("else") => {
                self.scopes.pop();
                self.open(Kind::Block);
            }
            Word(name) => {
                self.changes_variables |= REFLECTION.contains(&name);
                // The method `remove` is that of headers.
                let is_of_headers = name == "remove" && before.last() == Some(&Symbol(":"));
                self.changes_objects |= MUTATORS.contains(&name) && !is_of_headers;
                self.has_lasting_objects |= LIBRARIES.contains(&name) && after.first() != Some(&Symbol("."));
            }
            // LuaJIT's short functions and shifts are not Lua 5.1, and are not looked into.
            Symbol("<" | ">") if matches!(before, [.., Symbol("-" | "<" | ">")]) => self.changes_variables = true,
            Symbol("=") if is_in_function && self.is_assignment(before) => self.assign(before),
            _ => {}
        }
        0
    }

    fn open(&mut self, kind: Kind) {
        self.scopes.push(Scope { kind, locals: BTreeSet::new() });
    }

    /// Declares the list of names with which `tokens` begin. Returns its length, with the `=` that may follow it.
    fn declare(&mut self, tokens: &[Token<'a>]) -> usize {
        let mut length = 0;
        while let Some([Word(name), next, ..]) = tokens.get(length..) {
            if let Some(scope) = self.scopes.last_mut() {
                scope.locals.insert(name);
            }
            if *next != Symbol(",") {
                return length + 1 + usize::from(*next == Symbol("="));
            }
            length += 2;
        }
        length
    }

    /// Returns false if the `=` behind these tokens ends a comparison, or names a field of a new table.
    fn is_assignment(&self, before: &[Token<'a>]) -> bool {
        !matches!(before, [.., Symbol("~" | "!" | "<" | ">")])
            && self.scopes.last().is_some_and(|scope| scope.kind != Kind::Constructor)
    }

    /// Reads the targets of an assignment, from the last one.
    fn assign(&mut self, mut before: &[Token<'a>]) {
        loop {
            before = match before {
                [rest @ .., Symbol("."), Word(_)] => {
                    self.changes_objects = true;
                    rest
                }
                [.., Symbol("]")] => {
                    self.changes_objects = true;
                    without_index(before)
                }
                [rest @ .., Symbol(","), Word(name)] if self.is_local(name) => rest,
                [.., Word(name)] if self.is_local(name) => return,
                _ => break,
            };
        }
        self.changes_variables = true;
    }

    /// Returns true for a variable of the innermost function. That of an outer function may live on in a closure.
    fn is_local(&self, name: &str) -> bool {
        let nearest = self.scopes.iter().rfind(|scope| scope.locals.contains(name) || scope.kind == Kind::Function);
        nearest.is_some_and(|scope| scope.locals.contains(name))
    }
}

/// Removes the `[…]` with which the tokens end.
fn without_index<'a, 'b>(tokens: &'b [Token<'a>]) -> &'b [Token<'a>] {
    let mut depth = 0;
    let start = tokens.iter().rposition(|token| {
        depth += i32::from(*token == Symbol("]")) - i32::from(*token == Symbol("["));
        depth == 0
    });
    start.and_then(|start| tokens.get(..start)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(outside: &str, inside: &str) -> String {
        format!("{outside} function envoy_on_request(handle) {inside} end")
    }

    #[test]
    fn every_way_to_leave_something_for_the_next_request_is_found() {
        for (outside, inside) in [
            ("", "count = 1"),
            ("local count = 0", "count = count + 1"),
            ("", "if a then local count else count = 1 end"),
            ("", "for count = 1, 2 do end count = 1"),
            ("", "local t = {}; count, t[t[1]].a = 1, 2"),
            ("", "local t = {f = function() count = 1 end}"),
            ("", "function later() end"),
            ("", "rawset(_G, 'a', 1)"),
            ("", "local own = string; own.count = 1"),
            ("local seen = {}", "local own = seen; own[1] = true"),
            ("local seen = {}; local push = table.insert", "push(seen, 1)"),
            ("function new() return {} end seen = new 'a'", "table.insert(seen, 1)"),
            ("function new() local n = 0; return function() n = n + 1 end end count = new()", "count()"),
            ("next_name = ('a b'):gmatch('%a')", "next_name()"),
        ] {
            assert!(is_stateful(&script(outside, inside)), "{outside} {inside}");
        }
    }

    #[test]
    fn local_variables_and_constant_tables_are_no_state() {
        for (outside, inside) in [
            ("limit = 10", "local a, b = 1, 2; if a <= limit then a, b = b, a elseif a ~= b then handle = nil end"),
            ("", "local rows, i = {}, 1; while i < 10 do rows[#rows + 1] = {a = i}; table.sort(rows) end"),
            (
                "local known = {}; for i = 1, 9 do known[i] = true end",
                "if known[1] then handle:headers():remove('a') end",
            ),
        ] {
            assert!(!is_stateful(&script(outside, inside)), "{outside} {inside}");
        }
    }
}
