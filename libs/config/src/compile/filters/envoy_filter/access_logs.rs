//! Translates the `access_log` of a network filter. Envoy's filters of logs become CEL, as Telemetry objects have it.

use isthmus_mesh::{
    model::{
        StringMatch,
        filter::{AccessLog, Action, Condition, Property},
    },
    telemetry::{
        Expression,
        provider::{FileLog, FileLogFormat, STDERR, STDOUT},
    },
};
use serde_json::Value;

use super::{
    matching,
    node::{Node, Translated},
};

/// Logs of one patch. Each is formatted for every request.
const MAX_LOGS: usize = 8;
/// Envoy's response flags, in the order of their bits in `response.flags`.
const FLAGS: &str =
    "LH UH UT LR UR UF UC UO NR DI FI RL UAEX RLSE DC URX SI IH DPE UMSDR RFCF NFCF DT UPE NC OM DF DO DR UDO";
/// Envoy's formatters whose operators every format has.
const FORMATTERS: [&str; 3] = ["ReqWithoutQuery", "Cel", "Metadata"];

/// Translates the logs of an `HttpConnectionManager` or a `TcpProxy`.
pub(super) fn translate(
    config: &Node<'_>,
    server_name: Option<&StringMatch>,
    is_for_tcp: bool,
) -> Translated<Vec<Action>> {
    let list = config.get("access_log");
    if list.each(|_| Ok(()))?.len() > MAX_LOGS {
        return list.refuse(format!("it has more than {MAX_LOGS} logs; use fewer"));
    }
    list.each(|written| {
        let log = AccessLog { file: file(written)?, filter: written.get("filter").optional(expression)?, is_for_tcp };
        Ok(Action::AccessLog { server_name: server_name.cloned(), log: Box::new(log) })
    })
}

fn file(log: &Node<'_>) -> Translated<FileLog> {
    let name = log.get("name").text_or("")?;
    let (kind, config) = log.get("typed_config").typed()?;
    let path = match kind.as_str() {
        "FileAccessLog" => config.get("path").text()?,
        "StdoutAccessLog" => STDOUT.into(),
        "StderrAccessLog" => STDERR.into(),
        _ => return log.untranslatable_as(&format!("the logger {name}"), "access_log"),
    };
    if !path.starts_with('/') {
        return config.get("path").refuse(format!("write an absolute path, such as {STDOUT}"));
    }
    config.at("log_format.formatters").each(|formatter| {
        formatter.ignore(&["name"]);
        let (kind, _) = formatter.get("typed_config").typed()?;
        if FORMATTERS.contains(&kind.as_str()) { Ok(()) } else { formatter.untranslatable("this formatter") }
    })?;
    let omit_empty_values = config.at("log_format.omit_empty_values").flag_or(false)?;
    Ok(FileLog { path, log_format: line_format(&config)?, omit_empty_values })
}

/// Reads the format from `log_format`, or from the older fields beside it.
fn line_format(config: &Node<'_>) -> Translated<Option<FileLogFormat>> {
    let format = config.get("log_format");
    let json = format.get("json_format").or(config.get("typed_json_format")).or(config.get("json_format"));
    let text = format.at("text_format_source.inline_string").or(format.get("text_format")).or(config.get("format"));
    let parsed: Option<FileLogFormat> = match json.whole() {
        Value::Null => {
            text.optional(|text| text.text()?.try_into().map(FileLogFormat::Text).or_else(|reason| text.refuse(reason)))
        }
        Value::Object(keys) if text.is_absent() => {
            keys.try_into().map(FileLogFormat::Labels).map(Some).or_else(|reason| json.refuse(reason))
        }
        _ => json.refuse("write a map, and no format of text beside it"),
    }?;
    if let Some(Err(reason)) = parsed.as_ref().map(FileLogFormat::check_names) {
        json.or(text).note(format!("the log lacks a value: {reason}"));
    }
    Ok(parsed)
}

fn expression(filter: &Node<'_>) -> Translated<Expression> {
    condition(filter)?.parse::<Expression>().or_else(|reason| filter.refuse(reason))
}

/// Returns an `AccessLogFilter` in CEL.
fn condition(filter: &Node<'_>) -> Translated<String> {
    let entries = filter.entries()?;
    let [(name, config)] = entries.as_slice() else {
        return filter.refuse("write one filter; and_filter and or_filter join several");
    };
    match name.replace('_', "").to_ascii_lowercase().as_str() {
        "andfilter" => joined(&config.get("filters"), " && "),
        "orfilter" => joined(&config.get("filters"), " || "),
        "statuscodefilter" => {
            let (operator, status) = comparison(config)?;
            Ok(format!("(has(response.code) ? response.code : 0) {operator} {status}"))
        }
        "durationfilter" => {
            let (operator, milliseconds) = comparison(config)?;
            // Envoy compares whole milliseconds.
            Ok(format!("int(request.duration) / 1000000 {operator} {milliseconds}"))
        }
        "responseflagfilter" => {
            let bits = config.get("flags").each(flag_bit)?;
            // A request has at most one flag.
            Ok(if bits.is_empty() { "response.flags != 0".into() } else { format!("response.flags in {bits:?}") })
        }
        "headerfilter" => {
            let conditions = matching::header(&config.get("header"))?;
            let tests: Option<Vec<_>> = conditions.iter().map(header_test).collect();
            tests.map_or_else(|| config.untranslatable("this comparison"), |tests| Ok(tests.join(" && ")))
        }
        // Only Envoy's filter `health_check` marks requests, and Istio does not insert it.
        "nothealthcheckfilter" => Ok("true".into()),
        "extensionfilter" => {
            config.ignore(&["name"]);
            match config.get("typed_config").typed()? {
                (kind, cel) if kind == "ExpressionFilter" => cel.get("expression").text(),
                (kind, _) => config.untranslatable_as(&format!("the filter {kind}"), "access_log"),
            }
        }
        _ => config.untranslatable_as(&format!("the filter {name}"), "access_log"),
    }
}

fn joined(filters: &Node<'_>, operator: &str) -> Translated<String> {
    let parts = filters.each(|filter| Ok(format!("({})", condition(filter)?)))?;
    if parts.is_empty() { filters.refuse("write a list of filters") } else { Ok(parts.join(operator)) }
}

fn comparison(config: &Node<'_>) -> Translated<(&'static str, u32)> {
    let value = config.at("comparison.value");
    value.ignore(&["runtime_key"]);
    let operator = config.at("comparison.op").choice(&[("EQ", "=="), ("GE", ">="), ("LE", "<="), ("NE", "!=")])?;
    Ok((operator, value.get("default_value").number_or(0)?))
}

fn flag_bit(flag: &Node<'_>) -> Translated<u64> {
    match FLAGS.split(' ').position(|name| flag.is(name)) {
        Some(position) => Ok(1 << position),
        None => flag.refuse(format!("it is no response flag; choose of {FLAGS}")),
    }
}

fn header_test(condition: &Condition) -> Option<String> {
    let Property::Header(name) = &condition.property else { return None };
    // A string of JSON is also one of CEL.
    let quoted = |text: &str| Value::from(text).to_string();
    let header = format!("request.headers[{}]", quoted(name));
    let test = match condition.any_of.as_slice() {
        [StringMatch::Present] => format!("{} in request.headers", quoted(name)),
        [StringMatch::Exact(text)] => format!("{header} == {}", quoted(text)),
        [StringMatch::Prefix(text)] => format!("{header}.startsWith({})", quoted(text)),
        [StringMatch::Regex(pattern)] => {
            format!("{header}.matches({})", quoted(&format!("^(?:{})$", pattern.as_str())))
        }
        _ => return None,
    };
    Some(if condition.is_negated { format!("!({test})") } else { test })
}
