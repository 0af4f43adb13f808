//! Checks the Lua scripts of an object while it is parsed. So a faulty edit is rejected, and the last valid version stays.

use isthmus_lua::check;
use serde_json::Value;

use crate::resource::spelling::resembles;

/// The fields with code in Envoy's Lua filter and in its settings for routes.
const SOURCE_FIELDS: [&str; 4] = ["inlineCode", "inline_code", "inlineString", "inline_string"];
const CALLBACK: &str = "envoy_on_request";

/// Returns what keeps a script from running.
pub(super) fn fault(source: &str) -> Option<String> {
    match check::syntax(source).err().or_else(|| check::unavailable(source)) {
        Some(fault) => Some(fault.to_string()),
        None => misspelt_callback(source).map(|name| format!("{name} is never called; did you mean {CALLBACK}?")),
    }
}

/// Returns true if a text is a script that may answer or change requests. The field may be misspelt, so its name does not count.
pub(crate) fn is_guard(text: &str) -> bool {
    check::may_guard(text) || misspelt_callback(text).is_some()
}

/// Returns the name whose misspelling keeps a guard from ever being called.
fn misspelt_callback(source: &str) -> Option<&str> {
    let mut words = source.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    if !source.contains("function") || words.clone().any(|word| word == CALLBACK) {
        return None;
    }
    words.find(|word| resembles(word, CALLBACK)).filter(|name| check::may_guard(&source.replace(name, CALLBACK)))
}

/// Returns true for a field whose script the control plane does not read, and which may therefore be a guard.
pub(crate) fn is_unread_source(field: &str) -> bool {
    matches!(field, "filename" | "inlineBytes" | "inline_bytes" | "environmentVariable" | "environment_variable")
}

/// Returns true for a field of the Lua filter that holds `DataSource`s.
pub(crate) fn holds_sources(field: &str) -> bool {
    matches!(field.replace('_', "").to_ascii_lowercase().as_str(), "defaultsourcecode" | "sourcecode" | "sourcecodes")
}

/// Adds the path and the fault of each faulty script in a patch. `path` is that of `value`.
pub(super) fn find_faults(value: &Value, path: &mut String, is_of_lua: bool, faults: &mut Vec<(String, String)>) {
    let Some(fields) = value.as_object() else { return };
    let kinds = ["@type", "type_url", "typeUrl"].into_iter().filter_map(|name| fields.get(name)?.as_str());
    let is_of_lua = is_of_lua || kinds.filter_map(|kind| kind.rsplit('.').next()).any(|kind| kind.starts_with("Lua"));
    let length = path.len();
    for (name, field) in fields.iter().filter(|(name, _)| *name != "filter_context" && *name != "filterContext") {
        path.push_str(&if name.contains('.') { format!("[{name}]") } else { format!(".{name}") });
        match field.as_str() {
            Some(source) if is_of_lua && SOURCE_FIELDS.contains(&name.as_str()) => {
                faults.extend(fault(source).map(|reason| (path.clone(), reason)));
            }
            _ => find_faults(field, path, is_of_lua, faults),
        }
        path.truncate(length);
    }
}
