//! Checks a parsed expression, and replaces each attribute in it by a variable. An evaluation then reads only the
//! attributes that it needs, and compiles no regular expression.

use cel::{
    IdedExpr,
    common::ast::{CallExpr, EntryExpr, Expr, LiteralValue, operators},
};
use regex::{Regex, RegexBuilder};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::{
    names::{self, Type},
    time_parts::{self, Accessor},
};
use crate::{duration, telemetry::attribute::Attribute};

/// Levels of an expression. Parsing and evaluation use the stack for each.
pub(super) const MAX_DEPTH: u16 = 32;
/// Bytes of a compiled regular expression.
const MAX_REGEX_BYTES: usize = 256 << 10;

const FUNCTIONS: &str = "size, contains, startsWith, endsWith, matches, int, uint, double, string, duration, timestamp, \
                         lowerAscii, upperAscii, split, substring, indexOf, lastIndexOf, charAt, trim";
const COMPARISONS: [&str; 6] = [
    operators::EQUALS,
    operators::NOT_EQUALS,
    operators::LESS,
    operators::LESS_EQUALS,
    operators::GREATER,
    operators::GREATER_EQUALS,
];

/// Where the value of a variable comes from.
#[derive(Debug)]
pub(super) enum Variable {
    Value(Attribute),
    IsSet(Attribute),
    /// The expression uses only earlier variables.
    Matches(IdedExpr, Regex),
    /// A part of a time or duration. The expression uses only earlier variables.
    TimePart(IdedExpr, Accessor),
}

/// The variables of an expression.
#[derive(Debug, Default)]
pub(super) struct Variables {
    /// Each with its name, in the order of their evaluation.
    pub(super) bound: Vec<(String, Variable)>,
    /// The names in the expression that are no attributes. They never have a value.
    pub(super) unknown_names: Vec<String>,
}

impl Variables {
    /// Rewrites an expression. Returns its type if that is plain to see.
    pub(super) fn bind(&mut self, expr: &mut Expr, depth: u16) -> Result<Option<Type>, String> {
        if depth > MAX_DEPTH {
            return Err(format!("it has more than {MAX_DEPTH} levels"));
        }
        if let Some((replacement, known)) = self.replacement(expr, depth)? {
            *expr = replacement;
            return Ok(known);
        }
        let is_comparison = matches!(expr, Expr::Call(call) if COMPARISONS.contains(&call.func_name.as_str()));
        let types = operands(expr)?.into_iter().map(|operand| self.bind(&mut operand.expr, depth + 1));
        match (types.collect::<Result<Vec<_>, _>>()?.as_slice(), &*expr) {
            ([Some(left), Some(right)], _) if is_comparison && left != right => {
                Err(format!("it compares {} with {}", left.describe(), right.describe()))
            }
            (_, Expr::Literal(LiteralValue::String(_))) => Ok(Some(Type::Text)),
            (_, Expr::Literal(LiteralValue::Int(_) | LiteralValue::UInt(_) | LiteralValue::Double(_))) => {
                Ok(Some(Type::Number))
            }
            _ => Ok(None),
        }
    }

    fn replacement(&mut self, expr: &Expr, depth: u16) -> Result<Option<(Expr, Option<Type>)>, String> {
        let (variable, known) = if let Some(name) = tested_name(expr) {
            (Variable::IsSet(self.attribute(name).0), Some(Type::Bool))
        } else if let Some(name) = dotted_name(expr) {
            let (attribute, known) = self.attribute(name);
            (Variable::Value(attribute), known)
        } else {
            match expr {
                Expr::Call(call) if call.func_name == "matches" => (self.matches(call, depth)?, Some(Type::Bool)),
                Expr::Call(call) if time_parts::is_accessor(&call.func_name) => {
                    (self.time_part(call, depth)?, Some(Type::Number))
                }
                Expr::Call(call) => return Ok(time_literal(call)?.map(|(literal, known)| (literal, Some(known)))),
                _ => return Ok(None),
            }
        };
        let name = format!("v{}", self.bound.len());
        self.bound.push((name.clone(), variable));
        Ok(Some((Expr::Ident(name), known)))
    }

    fn attribute(&mut self, name: String) -> (Attribute, Option<Type>) {
        let Some((attribute, known)) = names::attribute(&name) else {
            self.unknown_names.push(name);
            return (Attribute::Unset, None);
        };
        (attribute, Some(known))
    }

    fn time_part(&mut self, call: &CallExpr, depth: u16) -> Result<Variable, String> {
        let name = &call.func_name;
        let usage = || format!("write {name} behind a time, as in request.time.{name}(), and without a time zone");
        let written = call.target.as_deref().filter(|_| call.args.is_empty()).ok_or_else(usage)?;
        let mut operand = written.clone();
        // This comes first, because it limits the depth.
        self.bind(&mut operand.expr, depth + 1)?;
        let accessor =
            time_type(&written.expr).and_then(|known| time_parts::accessor(known, name)).ok_or_else(usage)?;
        Ok(Variable::TimePart(operand, accessor))
    }

    fn matches(&mut self, call: &CallExpr, depth: u16) -> Result<Variable, String> {
        let usage = "write matches as text.matches('pattern'), with the pattern in quotes";
        let operands: Vec<_> = call.target.as_deref().into_iter().chain(&call.args).collect();
        let [text, pattern] = operands.as_slice() else { return Err(usage.into()) };
        let pattern = quoted(pattern).ok_or(usage)?;
        let regex = RegexBuilder::new(pattern).size_limit(MAX_REGEX_BYTES).dfa_size_limit(MAX_REGEX_BYTES).build();
        let regex = regex.map_err(|error| {
            format!("{pattern:?} is no regular expression ({})", error.to_string().lines().last().unwrap_or_default())
        })?;
        let mut text = (*text).clone();
        self.bind(&mut text.expr, depth + 1)?;
        Ok(Variable::Matches(text, regex))
    }
}

fn operands(expr: &mut Expr) -> Result<Vec<&mut IdedExpr>, String> {
    Ok(match expr {
        Expr::Literal(_) => vec![],
        Expr::Select(select) => vec![&mut *select.operand],
        Expr::List(list) => list.elements.iter_mut().collect(),
        Expr::Map(map) => {
            let entries = map.entries.iter_mut().filter_map(|entry| match &mut entry.expr {
                EntryExpr::MapEntry(entry) => Some([&mut entry.key, &mut entry.value]),
                EntryExpr::StructField(_) => None,
            });
            entries.flatten().collect()
        }
        Expr::Call(CallExpr { func_name: name, target, args }) => {
            if name.starts_with(char::is_alphabetic) && !FUNCTIONS.split(", ").any(|known| known == name) {
                return Err(format!("there is no function {name}; there are {FUNCTIONS}"));
            }
            target.as_deref_mut().into_iter().chain(args).collect()
        }
        _ => return Err("messages and loops such as exists and map are not supported".into()),
    })
}

/// Tells a time from a duration, also in sums and differences. `None`: the expression is neither.
fn time_type(expr: &Expr) -> Option<Type> {
    if let Some(name) = dotted_name(expr) {
        return names::attribute(&name)
            .map(|(_, known)| known)
            .filter(|known| matches!(known, Type::Time | Type::Duration));
    }
    let Expr::Call(call) = expr else { return None };
    match (call.func_name.as_str(), call.args.as_slice()) {
        ("duration", _) => Some(Type::Duration),
        ("timestamp", _) => Some(Type::Time),
        (operators::CONDITIONAL, [_, first, second]) => time_type(&first.expr).or_else(|| time_type(&second.expr)),
        (operators::ADD | operators::SUBSTRACT, [left, right]) => {
            let are_alike = time_type(&left.expr)? == time_type(&right.expr)?;
            Some(if are_alike { Type::Duration } else { Type::Time })
        }
        _ => None,
    }
}

fn quoted(expr: &IdedExpr) -> Option<&str> {
    if let Expr::Literal(LiteralValue::String(text)) = &expr.expr { Some(text.inner()) } else { None }
}

/// Returns `a.b.c` for `a.b.c` and `a.b['c']`.
fn dotted_name(expr: &Expr) -> Option<String> {
    let (parent, field) = match expr {
        Expr::Ident(name) => return Some(name.clone()),
        Expr::Select(select) => (&*select.operand, select.field.as_str()),
        Expr::Call(call) if call.func_name == operators::INDEX => (call.args.first()?, quoted(call.args.get(1)?)?),
        _ => return None,
    };
    Some(format!("{}.{field}", dotted_name(&parent.expr)?))
}

/// Returns `a.b` for `has(a.b)` and `'b' in a`.
fn tested_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Select(select) if select.test => dotted_name(expr),
        Expr::Call(call) if call.func_name == operators::IN => {
            Some(format!("{}.{}", dotted_name(&call.args.get(1)?.expr)?, quoted(call.args.first()?)?))
        }
        _ => None,
    }
}

/// Returns the nanoseconds of `duration('…')` or `timestamp('…')`.
fn time_literal(call: &CallExpr) -> Result<Option<(Expr, Type)>, String> {
    let text = call.args.first().and_then(quoted).unwrap_or_default();
    let (nanoseconds, known): (Option<i64>, _) = match call.func_name.as_str() {
        "duration" => (duration::parse(text).and_then(|time| time.as_nanos().try_into().ok()), Type::Duration),
        "timestamp" => {
            let time = OffsetDateTime::parse(text, &Rfc3339).ok();
            (time.and_then(|time| time.unix_timestamp_nanos().try_into().ok()), Type::Time)
        }
        _ => return Ok(None),
    };
    let nanoseconds = nanoseconds.ok_or_else(|| format!("{text:?} is not {}", known.describe()))?;
    Ok(Some((Expr::Literal(LiteralValue::Int(nanoseconds.into())), known)))
}
