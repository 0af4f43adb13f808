//! A text with command operators, such as `%REQ(USER-AGENT):20%`.

use std::fmt::Write as _;

use chrono::DateTime;
use serde::{Deserialize, Serialize};

use super::{operator::Operator, write};
use crate::telemetry::{
    attribute::{Attribute, Attributes, Value},
    expression::{Expression, no_attribute},
};

/// Bytes of a template.
const MAX_LENGTH: usize = 8192;

/// A text with command operators.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Template {
    source: String,
    fields: Vec<Field>,
    /// The text after the last operator.
    end: String,
}

/// An operator with the text before it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Field {
    before: String,
    operator: Operator,
    max_length: Option<usize>,
}

impl Template {
    /// Returns true if it has neither text nor operators.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.source.is_empty()
    }

    /// Returns the text for a request, with `-` for what it does not have.
    pub fn text(&self, request: &impl Attributes) -> String {
        let mut text = String::new();
        self.write(&mut text, request, "-");
        text
    }

    /// Returns the text for a request with its values unchanged, and nothing for those that it does not have.
    pub fn verbatim(&self, request: &impl Attributes) -> String {
        let mut text = String::new();
        for field in &self.fields {
            text.push_str(&field.before);
            if let Some(value) = field.value(request) {
                write::value(&mut text, &value, String::push_str);
            }
        }
        text + &self.end
    }

    /// Returns true if it reads an attribute that passes the test.
    #[must_use]
    pub fn reads(&self, test: fn(&Attribute) -> bool) -> bool {
        self.fields.iter().any(|field| field.operator.reads(test))
    }

    /// Checks the names in its expressions. An unknown name never has a value, which only a log tolerates.
    ///
    /// # Errors
    /// Describes the first unknown name. `nil` does not count, because formats for Envoy write it to leave a value out.
    pub fn check_names(&self) -> Result<(), String> {
        let unknown = self.expressions().flat_map(Expression::unknown_names).find(|name| *name != "nil");
        unknown.map_or(Ok(()), |name| Err(no_attribute(name)))
    }

    pub(in crate::telemetry) fn expressions(&self) -> impl Iterator<Item = &Expression> {
        self.fields.iter().filter_map(|field| match &field.operator {
            Operator::Cel(expression) => Some(expression),
            _ => None,
        })
    }

    pub(super) fn write(&self, out: &mut String, request: &impl Attributes, missing: &str) {
        for field in &self.fields {
            out.push_str(&field.before);
            match field.value(request) {
                Some(value) => write::value(out, &value, write::sanitized),
                None => out.push_str(missing),
            }
        }
        out.push_str(&self.end);
    }

    /// Returns the value with its type if the template is one operator, and else its text.
    pub(super) fn value<'a>(&self, request: &'a impl Attributes) -> Option<Value<'a>> {
        match self.fields.as_slice() {
            [only] if only.before.is_empty() && self.end.is_empty() => only.value(request),
            _ => Some(Value::Text(self.text(request).into())),
        }
    }
}

impl Field {
    /// Parses what follows a percent sign. Returns the rest of the text too.
    fn parse(before: String, text: &str) -> Result<(Self, &str), String> {
        let end_of_name = text.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let (name, rest) = text.split_at(end_of_name.unwrap_or(text.len()));
        let parts = match rest.strip_prefix('(') {
            // An argument may have parentheses and percent signs itself.
            Some(rest) => {
                rest.match_indices(')').find_map(|(at, _)| Some((rest.get(..at), operator_end(rest.get(at + 1..)?)?)))
            }
            None => operator_end(rest).map(|end| (None, end)),
        };
        let (argument, (max_length, rest)) =
            parts.ok_or_else(|| format!("the operator %{name} does not end with %; write %% for a percent sign"))?;
        Ok((Self { before, operator: Operator::new(name, argument)?, max_length }, rest))
    }

    fn value<'a>(&self, request: &'a impl Attributes) -> Option<Value<'a>> {
        let mut value = match &self.operator {
            Operator::Attribute(attribute) => request.value(attribute)?,
            Operator::Either(first, second) | Operator::WithoutQuery(first, second) => {
                request.value(first).or_else(|| request.value(second))?
            }
            Operator::ResponseCode => request.value(&Attribute::ResponseCode).unwrap_or(Value::Number(0)),
            Operator::ServiceTime => {
                let mut text = String::new();
                write::value(&mut text, &request.value(&Attribute::ResponseDuration)?, String::push_str);
                Value::Text(text.into())
            }
            Operator::StartTime(format) => {
                let Value::Time(time) = request.value(&Attribute::StartTime)? else { return None };
                let time = DateTime::from_timestamp_nanos(time.as_nanos().try_into().ok()?);
                let mut text = String::new();
                write!(text, "{}", time.format_with_items(format.iter())).ok()?;
                Value::Text(text.into())
            }
            Operator::Cel(expression) => Value::Text(expression.text(request)?.into()),
        };
        if let Value::Text(text) = &mut value {
            let query = matches!(self.operator, Operator::WithoutQuery(..)).then(|| text.find('?')).flatten();
            if let Some(end) = query.into_iter().chain(self.max_length).min() {
                let end = text.floor_char_boundary(end);
                text.to_mut().truncate(end);
            }
        }
        Some(value)
    }
}

/// Parses `%` or `:length%`.
fn operator_end(text: &str) -> Option<(Option<usize>, &str)> {
    match text.split_once('%')? {
        ("", rest) => Some((None, rest)),
        (length, rest) => Some((Some(length.strip_prefix(':')?.parse().ok()?), rest)),
    }
}

impl TryFrom<String> for Template {
    type Error = String;

    fn try_from(source: String) -> Result<Self, String> {
        if source.len() > MAX_LENGTH {
            return Err(format!("the format has {} bytes; the limit is {MAX_LENGTH}", source.len()));
        }
        let (mut fields, mut text, mut rest) = (vec![], String::new(), source.as_str());
        while let Some((before, after)) = rest.split_once('%') {
            text.push_str(before);
            if let Some(after) = after.strip_prefix('%') {
                text.push('%');
                rest = after;
            } else {
                let (field, after) = Field::parse(std::mem::take(&mut text), after)?;
                fields.push(field);
                rest = after;
            }
        }
        Ok(Self { fields, end: text + rest, source })
    }
}

impl From<Template> for String {
    fn from(template: Template) -> Self {
        template.source
    }
}
