//! Translates Lua scripts that do nothing but add, replace and remove headers with fixed texts, for the proxies that do not
//! run them: those of earlier releases, and node proxies.

use isthmus_mesh::model::filter::{Action, HeaderChange};

use super::headers::{Operation, Side, change};

/// `None`: the script does more.
pub(crate) fn translate(source: &str) -> Option<Vec<Action>> {
    Script { rest: source }.functions()
}

/// A parser. After a method has returned `None`, `rest` begins at what it did not expect.
struct Script<'a> {
    rest: &'a str,
}

impl<'a> Script<'a> {
    fn functions(&mut self) -> Option<Vec<Action>> {
        let mut actions = vec![];
        while self.take(&["function"]).is_some() {
            let side: Side = match self.token()? {
                "envoy_on_request" => Action::RequestHeaders,
                "envoy_on_response" => Action::ResponseHeaders,
                _ => return None,
            };
            self.take(&["("])?;
            let handle = self.token()?;
            self.take(&[")"])?;
            let mut headers = vec![vec![handle, ":", "headers", "(", ")"]];
            while self.take(&["end"]).is_none() {
                if self.take(&["local"]).is_some() {
                    let variable = self.token()?;
                    self.take(&["="]).and_then(|()| self.headers(&headers))?;
                    headers.push(vec![variable]);
                } else {
                    actions.push(side(self.statement(&headers)?));
                }
            }
        }
        (self.token().is_none() && self.rest.is_empty()).then_some(actions)
    }

    /// Reads a call, or one call under `if [not] headers:get("name")`.
    fn statement(&mut self, headers: &[Vec<&str>]) -> Option<HeaderChange> {
        if self.take(&["if"]).is_none() {
            return self.call(headers);
        }
        let exists = self.take(&["not"]).is_none();
        self.headers(headers)?;
        self.take(&[":", "get", "("])?;
        let name = self.string()?.to_owned();
        self.take(&[")", "then"])?;
        let change = self.call(headers)?;
        self.take(&["end"])?;
        Some(HeaderChange { only_if: Some((name, exists)), ..change })
    }

    fn call(&mut self, headers: &[Vec<&str>]) -> Option<HeaderChange> {
        self.headers(headers)?;
        let methods = [("add", Operation::Add), ("replace", Operation::Set), ("remove", Operation::Remove)];
        let (_, operation) = methods.into_iter().find(|(method, _)| self.take(&[":", method, "("]).is_some())?;
        let name = self.string()?;
        let value = match operation {
            Operation::Remove => "",
            _ => self.take(&[","]).and_then(|()| self.string())?,
        };
        self.take(&[")"])?;
        change(operation, name, value.replace('%', "%%")).ok()
    }

    /// Reads one of the expressions that stand for the headers.
    fn headers(&mut self, expressions: &[Vec<&str>]) -> Option<()> {
        expressions.iter().find_map(|tokens| self.take(tokens))
    }

    /// Reads a string without escapes.
    fn string(&mut self) -> Option<&'a str> {
        self.token()?.strip_prefix(['"', '\''])?.strip_suffix(['"', '\'']).filter(|text| !text.contains(['\\', '\n']))
    }

    /// Reads these tokens, or none.
    fn take(&mut self, tokens: &[&str]) -> Option<()> {
        self.skip_blanks();
        let mut ahead = Script { rest: self.rest };
        tokens.iter().all(|token| ahead.token() == Some(token)).then(|| self.rest = ahead.rest)
    }

    fn token(&mut self) -> Option<&'a str> {
        self.skip_blanks();
        let length = match self.rest.chars().next()? {
            quote @ ('"' | '\'') => self.rest.get(1..)?.find(quote)? + 2,
            _ => self.rest.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count().max(1),
        };
        let (token, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(token)
    }

    /// Skips spaces, semicolons and comments of one line.
    fn skip_blanks(&mut self) {
        loop {
            self.rest = self.rest.trim_start_matches(|letter: char| letter.is_whitespace() || letter == ';');
            let Some(comment) = self.rest.strip_prefix("--").filter(|comment| !comment.starts_with('[')) else {
                return;
            };
            self.rest = comment.split_once('\n').unwrap_or_default().1;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SCRIPT: &str = "function envoy_on_response(r) -- all\n local h = r:headers(); h:remove('a')\n\
        if not h:get('b') then r:headers():add(\"b\", \"'self' 5%\") end end";

    proptest! {
        #[test]
        fn a_script_with_anything_else_is_refused(at in 0..SCRIPT.len(), noise in "(?s).{0,4}") {
            let count = |rest: &str| Script { rest }.functions().map(|actions| actions.len());
            let (start, end) = SCRIPT.split_at(at);
            prop_assert_eq!(count(SCRIPT), Some(2));
            prop_assert_eq!(count(start), (at == 0).then_some(0));
            prop_assert_eq!(count(&[start, "\nos.exit()\n", end].concat()), None);
            prop_assert!(count(&[start, &noise, end].concat()) <= Some(2));
        }
    }
}
