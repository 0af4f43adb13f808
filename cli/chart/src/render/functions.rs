//! The functions of Helm and Sprig that the chart calls in an installation. Their arguments are as in
//! <https://helm.sh/docs/chart_template_guide/function_list/>. Maps are immutable here, so `set` and `merge` only return
//! their result.

use std::{cell::RefCell, collections::BTreeMap, sync::Arc};

use aws_lc_rs::digest::{SHA256, digest};
use gotmpl::{
    Template, TemplateError,
    Value::{self, Bool, Int, List, Map, Nil, String as Text},
};
use regex::Regex;

use super::data;
use crate::yaml;

type Fields = BTreeMap<Arc<str>, Value>;
/// Calls the function of a name. Returns `None` if the function does not take these arguments.
type Family = fn(&str, &[Value]) -> Option<Value>;

const FAMILIES: [(Family, &str); 5] = [
    (logic, "add default empty int ternary"),
    (
        strings,
        "base contains hasPrefix hasSuffix lower nindent quote regexMatch replace sha256sum toString trim trimPrefix trimSuffix trunc",
    ),
    (lists, "append concat first has last list prepend sortAlpha uniq"),
    (maps, "deepCopy dict dig get hasKey lookup merge mergeOverwrite omit pick set"),
    (formats, "fromJson fromJsonArray fromYaml toJson toYaml"),
];
/// Marks the messages of `fail`, which are written for users, among the errors of the engine.
const REFUSAL: &str = "fail: ";

pub fn add_to(mut template: Template) -> Template {
    for (family, names) in FAMILIES {
        for name in names.split(' ') {
            template = template.func(name, move |arguments| {
                family(name, arguments).ok_or_else(|| {
                    let types: Vec<_> = arguments.iter().map(Value::type_name).collect();
                    TemplateError::Exec(format!("{name} cannot use its arguments ({})", types.join(", ")))
                })
            });
        }
    }
    template
        .func("fail", |arguments| Err(TemplateError::Exec(format!("{REFUSAL}{}", arguments.first().unwrap_or(&Nil)))))
}

/// Returns the message if a template has called `fail`.
pub fn refusal(error: &TemplateError) -> Option<&str> {
    let TemplateError::Exec(message) = error else { return None };
    message.strip_prefix(REFUSAL)
}

fn logic(name: &str, arguments: &[Value]) -> Option<Value> {
    Some(match (name, arguments) {
        ("add", [a, b]) => Int(integer(a)?.checked_add(integer(b)?)?),
        ("default", [_, value]) if value.is_truthy() => value.clone(),
        ("default", [default, _]) => default.clone(),
        ("empty", [value]) => Bool(!value.is_truthy()),
        ("int", [value]) => Int(integer(value)?),
        ("ternary", [value, _, Bool(true)] | [_, value, Bool(false)]) => value.clone(),
        _ => return None,
    })
}

/// Sprig reads a deleted value as 0, with which the components would not start. Here that is an error.
fn integer(value: &Value) -> Option<i64> {
    value.as_int().or_else(|| value.as_str()?.parse().ok())
}

fn strings(name: &str, arguments: &[Value]) -> Option<Value> {
    Some(match (name, arguments) {
        ("base", [Text(path)]) => path.rsplit('/').next()?.into(),
        ("contains", [Text(part), Text(text)]) => Bool(text.contains(&**part)),
        ("hasPrefix", [Text(prefix), Text(text)]) => Bool(text.starts_with(&**prefix)),
        ("hasSuffix", [Text(suffix), Text(text)]) => Bool(text.ends_with(&**suffix)),
        ("lower", [Text(text)]) => text.to_lowercase().into(),
        ("nindent", [Int(width), Text(text)]) => {
            let line_break = format!("\n{}", " ".repeat(usize::try_from(*width).ok()?));
            format!("\n{text}").replace('\n', &line_break).into()
        }
        ("quote", [Nil]) => "".into(),
        ("quote", [value]) => serde_json::to_string(&value.to_string()).ok()?.into(),
        ("regexMatch", [Text(pattern), Text(text)]) => Bool(is_match(pattern, text)?),
        ("replace", [Text(old), Text(new), Text(text)]) => text.replace(&**old, new).into(),
        ("sha256sum", [Text(text)]) => digest(&SHA256, text.as_bytes())
            .as_ref()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect::<String>()
            .into(),
        ("toString", [value]) => value.to_string().into(),
        ("trim", [Text(text)]) => text.trim().into(),
        ("trimPrefix", [Text(prefix), Text(text)]) => text.strip_prefix(&**prefix).unwrap_or(text).into(),
        ("trimSuffix", [Text(suffix), Text(text)]) => text.strip_suffix(&**suffix).unwrap_or(text).into(),
        ("trunc", [Int(length), Text(text)]) => text.get(..text.len().min(usize::try_from(*length).ok()?))?.into(),
        _ => return None,
    })
}

/// The chart has a few patterns and tries each on hundreds of texts, so they are compiled once.
fn is_match(pattern: &str, text: &str) -> Option<bool> {
    thread_local! {
        static COMPILED: RefCell<BTreeMap<String, Option<Regex>>> = const { RefCell::new(BTreeMap::new()) };
    }
    COMPILED.with_borrow_mut(|compiled| {
        let regex = compiled.entry(pattern.to_owned()).or_insert_with(|| Regex::new(pattern).ok());
        Some(regex.as_ref()?.is_match(text))
    })
}

fn lists(name: &str, arguments: &[Value]) -> Option<Value> {
    Some(match (name, arguments) {
        ("append", [List(items), item]) => List(items.iter().chain([item]).cloned().collect()),
        ("concat", [List(first), List(second)]) => List(first.iter().chain(second.iter()).cloned().collect()),
        ("first", [List(items)]) => items.first().cloned().unwrap_or(Nil),
        ("has", [item, List(items)]) => Bool(items.contains(item)),
        ("last", [List(items)]) => items.last().cloned().unwrap_or(Nil),
        ("list", items) => List(items.into()),
        ("prepend", [List(items), item]) => List([item].into_iter().chain(items.iter()).cloned().collect()),
        ("sortAlpha", [List(items)]) => {
            let mut texts: Vec<_> = items.iter().map(Value::to_string).collect();
            texts.sort_unstable();
            List(texts.into_iter().map(Value::from).collect())
        }
        ("uniq", [List(items)]) => {
            let mut unique = vec![];
            for item in items.iter() {
                if !unique.contains(item) {
                    unique.push(item.clone());
                }
            }
            unique.into()
        }
        _ => return None,
    })
}

fn maps(name: &str, arguments: &[Value]) -> Option<Value> {
    Some(match (name, arguments) {
        ("deepCopy", [value]) => value.clone(),
        ("dict", pairs) => {
            let entry = |pair: &[Value]| Some((pair.first()?.as_str()?.into(), pair.get(1)?.clone()));
            pairs.chunks(2).map(entry).collect::<Option<Fields>>()?.into()
        }
        ("dig", [keys @ .., default, map @ Map(_)]) => {
            keys.iter().try_fold(map, |value, key| value.field(key.as_str()?)).unwrap_or(default).clone()
        }
        ("get", [Map(fields), Text(key)]) => fields.get(key).cloned().unwrap_or_else(|| "".into()),
        ("hasKey", [Map(fields), Text(key)]) => Bool(fields.contains_key(key)),
        ("lookup", [_, _, _, _]) => Fields::new().into(),
        ("merge", [first, rest @ ..]) => rest.iter().fold(first.clone(), |old, new| merge(&old, new, false)),
        ("mergeOverwrite", [first, rest @ ..]) => rest.iter().fold(first.clone(), |old, new| merge(&old, new, true)),
        ("omit" | "pick", [Map(fields), keys @ ..]) => {
            let mut fields = Fields::clone(fields);
            fields.retain(|key, _| keys.contains(&Text(key.clone())) == (name == "pick"));
            fields.into()
        }
        ("set", [Map(fields), Text(key), value]) => {
            let mut fields = Fields::clone(fields);
            fields.insert(key.clone(), value.clone());
            fields.into()
        }
        _ => return None,
    })
}

/// Merges maps key by key. As in Sprig, an empty value is replaced even without `overwrites`.
fn merge(old: &Value, new: &Value, overwrites: bool) -> Value {
    match (old, new) {
        (Map(old), Map(new)) => {
            let mut fields = Fields::clone(old);
            for (key, value) in new.iter() {
                fields.insert(key.clone(), merge(old.get(key).unwrap_or(&Nil), value, overwrites));
            }
            fields.into()
        }
        _ if overwrites || !old.is_truthy() => new.clone(),
        _ => old.clone(),
    }
}

fn formats(name: &str, arguments: &[Value]) -> Option<Value> {
    Some(match (name, arguments) {
        ("fromJson" | "fromJsonArray", [Text(text)]) => data::from_json(&serde_json::from_str(text).ok()?),
        ("fromYaml", [Text(text)]) => {
            yaml::rendered_documents(text).ok()?.first().map_or_else(|| Fields::new().into(), data::from_json)
        }
        ("toJson", [value]) => data::json_text(value).into(),
        ("toYaml", [value]) => data::yaml_text(value).into(),
        _ => return None,
    })
}
