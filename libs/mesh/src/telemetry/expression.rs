//! Expressions in CEL over the attributes of a request. Unknown names are found when the expression is read, and not
//! when a request ends.

mod bind;
pub(super) mod names;
mod time_parts;

use std::sync::{Arc, LazyLock};

use cel::{Context, Env, IdedExpr, parser::PrattParser};
use serde::{Deserialize, Serialize};

use self::{
    bind::{MAX_DEPTH, Variable, Variables},
    names::Type,
};
use super::attribute::{Attribute, Attributes, Value};

/// Bytes of an expression.
const MAX_LENGTH: usize = 2048;

static FUNCTIONS: LazyLock<Arc<Env>> = LazyLock::new(|| {
    let mut functions = Env::stdlib();
    // This fails only for an extension that is added twice.
    let _ = functions.add_extension(cel::extensions::strings);
    Arc::new(functions)
});

/// A checked expression. Clones share it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Expression(Arc<Program>);

#[derive(Debug)]
struct Program {
    source: String,
    tree: IdedExpr,
    variables: Variables,
    result: Option<Type>,
}

impl Expression {
    /// Reads an expression in which an unknown name stands for a missing attribute, as in Envoy.
    pub(super) fn with_unknown_names(source: &str) -> Result<Self, String> {
        if source.len() > MAX_LENGTH {
            return Err(format!("the expression has {} bytes; the limit is {MAX_LENGTH}", source.len()));
        }
        let mut tree = PrattParser::new().max_recursion_depth(MAX_DEPTH).parse(source).map_err(|errors| {
            format!("{source:?} is not CEL: {}", errors.errors.first().map_or("", |error| &error.msg))
        })?;
        let mut variables = Variables::default();
        let result = variables.bind(&mut tree.expr, 0).map_err(|reason| format!("{source:?}: {reason}"))?;
        Ok(Self(Arc::new(Program { source: source.into(), tree, variables, result })))
    }

    pub(super) fn unknown_names(&self) -> &[String] {
        &self.0.variables.unknown_names
    }

    /// Returns true if proxies before wire version 3 cannot read it.
    pub(super) fn needs_version_3(&self) -> bool {
        let Variables { bound, unknown_names } = &self.0.variables;
        !unknown_names.is_empty() || bound.iter().any(|(_, variable)| matches!(variable, Variable::TimePart(..)))
    }

    /// Returns true if the result is `true`. An expression that needs a missing attribute has no result.
    pub fn is_true(&self, request: &impl Attributes) -> bool {
        matches!(self.evaluate(request), Some(cel::Value::Bool(true)))
    }

    /// Returns the result as text. `None`: it has none, or a list or map.
    pub fn text(&self, request: &impl Attributes) -> Option<String> {
        match self.evaluate(request)? {
            cel::Value::String(text) => Some(Arc::unwrap_or_clone(text)),
            cel::Value::Int(number) => Some(number.to_string()),
            cel::Value::UInt(number) => Some(number.to_string()),
            cel::Value::Float(number) => Some(number.to_string()),
            cel::Value::Bool(truth) => Some(truth.to_string()),
            _ => None,
        }
    }

    /// Returns false if the result is known to be neither true nor false.
    #[must_use]
    pub fn may_be_condition(&self) -> bool {
        self.0.result.is_none_or(|result| result == Type::Bool)
    }

    /// Returns the attributes that it reads.
    pub fn attributes(&self) -> impl Iterator<Item = &Attribute> {
        self.0.variables.bound.iter().filter_map(|(_, variable)| match variable {
            Variable::Value(attribute) | Variable::IsSet(attribute) => Some(attribute),
            Variable::Matches(..) | Variable::TimePart(..) => None,
        })
    }

    fn evaluate(&self, request: &impl Attributes) -> Option<cel::Value> {
        let mut context = Context::with_env(Arc::clone(&FUNCTIONS));
        for (name, variable) in &self.0.variables.bound {
            let value = match variable {
                Variable::Value(attribute) => request.value(attribute).map(to_cel),
                Variable::IsSet(attribute) => Some(cel::Value::Bool(request.value(attribute).is_some())),
                Variable::Matches(text, regex) => match context.resolve(text) {
                    Ok(cel::Value::String(text)) => Some(cel::Value::Bool(regex.is_match(&text))),
                    _ => None,
                },
                Variable::TimePart(time, accessor) => match context.resolve(time) {
                    Ok(cel::Value::Int(nanoseconds)) => Some(cel::Value::Int(accessor(nanoseconds))),
                    _ => None,
                },
            };
            if let Some(value) = value {
                context.add_variable_from_value(name, value);
            }
        }
        context.resolve(&self.0.tree).ok()
    }
}

fn to_cel(value: Value<'_>) -> cel::Value {
    match value {
        Value::Text(text) => text.into_owned().into(),
        Value::Number(number) => cel::Value::Int(number.try_into().unwrap_or(i64::MAX)),
        Value::Bool(truth) => cel::Value::Bool(truth),
        Value::Duration(time) | Value::Time(time) => cel::Value::Int(time.as_nanos().try_into().unwrap_or(i64::MAX)),
    }
}

impl std::str::FromStr for Expression {
    type Err = String;

    fn from_str(source: &str) -> Result<Self, String> {
        let expression = Self::with_unknown_names(source)?;
        if let Some(name) = expression.unknown_names().first() {
            return Err(format!("{source:?}: {}", no_attribute(name)));
        }
        Ok(expression)
    }
}

/// Says that a name is unknown, and what to do.
pub(super) fn no_attribute(name: &str) -> String {
    format!("there is no attribute {name}; see docs/reference/attributes.md, or put a fixed text in single quotes")
}

impl TryFrom<String> for Expression {
    type Error = String;

    fn try_from(source: String) -> Result<Self, String> {
        source.parse()
    }
}

impl From<Expression> for String {
    fn from(expression: Expression) -> Self {
        expression.0.source.clone()
    }
}

impl PartialEq for Expression {
    fn eq(&self, other: &Self) -> bool {
        self.0.source == other.0.source
    }
}

impl Eq for Expression {}
