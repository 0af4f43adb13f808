//! Variables as Docker Compose has them: `${NAME}` in values, and files with lines of `NAME=VALUE`.

use std::{cell::Cell, collections::BTreeMap, path::Path};

use anyhow::{Context, Result, bail, ensure};

use super::source::{Mistake, read_text};

/// All files of variables and all replacements together, since variables that repeat each other grow exponentially.
const MAX_TOTAL_BYTES: usize = 16 << 20;

pub(super) type Environment = BTreeMap<String, String>;

pub(super) struct Variables<'a> {
    /// Looks up a variable of `isthmus up`.
    pub(super) inherited: &'a dyn Fn(&str) -> Option<String>,
    used_bytes: Cell<usize>,
}

impl<'a> Variables<'a> {
    pub(super) fn new(inherited: &'a dyn Fn(&str) -> Option<String>) -> Self {
        Self { inherited, used_bytes: Cell::new(0) }
    }

    fn count(&self, text: &str) -> Result<()> {
        self.used_bytes.set(self.used_bytes.get() + text.len());
        ensure!(self.used_bytes.get() <= MAX_TOTAL_BYTES, "the variables of all programs have more than 16 MiB");
        Ok(())
    }

    /// Replaces the variables in a text with those of `own`, or else with the inherited ones.
    pub(super) fn substitute(&self, mut text: &str, own: &Environment) -> Result<String> {
        let mut result = String::new();
        while let Some((before, after)) = text.split_once('$') {
            result.push_str(before);
            let (expression, rest) = match after.strip_prefix('{') {
                Some(inner) => inner.split_once('}').context("a `${` has no `}`; write $$ for a dollar sign")?,
                None => split_name(after),
            };
            if expression.is_empty() {
                result.push('$');
                text = after.strip_prefix('$').unwrap_or(after);
                continue;
            }
            let value = self.evaluate(expression, own)?;
            self.count(&value)?;
            result.push_str(&value);
            text = rest;
        }
        Ok(result + text)
    }

    fn evaluate(&self, expression: &str, own: &Environment) -> Result<String> {
        ensure!(!expression.contains("${"), "a `${{` stands inside another; write the inner variable as $NAME");
        let (name, modifier) = split_name(expression);
        let value = own.get(name).cloned().or_else(|| (self.inherited)(name));
        if modifier.is_empty() {
            // Compose would go on with an empty text, which silently cuts a password with a dollar sign.
            return value.with_context(|| {
                format!("the variable {name} is not set; set it, or write $${name} to leave it to the program")
            });
        }
        let value = value.filter(|value| !value.is_empty() || !modifier.starts_with(':'));
        match modifier.trim_start_matches(':').split_at_checked(1) {
            Some(("-", default)) => value.map_or_else(|| self.substitute(default, own), Ok),
            Some(("+", other)) => self.substitute(if value.is_some() { other } else { "" }, own),
            Some(("?", message)) => value.with_context(|| format!("the variable {name} is not set: {message}")),
            _ => bail!("a variable is written ${{NAME}} or ${{NAME:-DEFAULT}}; write $$ for a dollar sign"),
        }
    }

    /// Adds the variables of an `env_file`. Its errors quote no values, which may be secrets.
    pub(super) fn read_file(&self, path: &Path, own: &mut Environment) -> Result<()> {
        let text = read_text(path)?;
        self.count(&text)?;
        let mut rest = text.trim_start();
        while !rest.is_empty() {
            let after = self.read_entry(rest, own).map_err(|reason| {
                let line = 1 + text.matches('\n').count() - rest.matches('\n').count();
                Mistake { line: line as u64, reason }.in_file(path)
            })?;
            rest = after.trim_start();
        }
        Ok(())
    }

    /// Reads a comment or a variable, and returns the text after it.
    fn read_entry<'t>(&self, text: &'t str, own: &mut Environment) -> Result<&'t str> {
        if text.starts_with('#') {
            return Ok(split_line(text).1);
        }
        let text = text.strip_prefix("export ").unwrap_or(text);
        let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
        let name = name.trim();
        check_name(name)?;
        let Some(rest) = rest.strip_prefix(['=', ':']) else {
            own.extend((self.inherited)(name).map(|value| (name.into(), value)));
            return Ok(rest);
        };
        let (template, rest) = match rest.trim_start_matches([' ', '\t']).split_at_checked(1) {
            Some(("'", quoted)) => unquote(quoted, '\'')?,
            Some(("\"", quoted)) => unquote(quoted, '"')?,
            _ => {
                let (line, rest) = split_line(rest);
                let comment = [" #", "\t#"].iter().filter_map(|start| line.find(start)).min();
                (line.split_at(comment.unwrap_or(line.len())).0.trim().into(), rest)
            }
        };
        own.insert(name.into(), self.substitute(&template, own)?);
        Ok(rest)
    }
}

pub(super) fn check_name(name: &str) -> Result<()> {
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "_.-:[]".contains(c));
    ensure!(is_name, "expected NAME=VALUE, with a name of letters, digits, '_', '.' and '-'");
    Ok(())
}

/// Splits a text after the name that it begins with, which may be empty.
fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()))
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Returns a value up to its closing quote, with `$$` for each literal dollar sign, and the lines after it.
fn unquote(text: &str, quote: char) -> Result<(String, &str)> {
    let mut value = String::new();
    let mut characters = text.chars();
    let mut next = || characters.next().with_context(|| format!("the closing {quote} is missing"));
    loop {
        match next()? {
            end if end == quote => break,
            '$' if quote == '\'' => value.push_str("$$"),
            '\\' => match (quote, next()?) {
                (_, escaped) if escaped == quote => value.push(quote),
                ('"', 'n') => value.push('\n'),
                ('"', 'r') => value.push('\r'),
                ('"', 't') => value.push('\t'),
                ('"', '\\') => value.push('\\'),
                ('"', '$') => value.push_str("$$"),
                (_, '$') => value.push_str("\\$$"),
                (_, other) => value.extend(['\\', other]),
            },
            other => value.push(other),
        }
    }
    let (line, rest) = split_line(characters.as_str());
    ensure!(line.trim().is_empty() || line.trim().starts_with('#'), "only a comment may follow the closing {quote}");
    Ok((value, rest))
}
