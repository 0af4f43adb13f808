//! Checks the Lua scripts of an object while it is parsed. So a faulty edit is rejected, and the last valid version stays.

use isthmus_lua::check;
use serde_json::Value;

/// The fields with code in Envoy's Lua filter and in its settings for routes.
const SOURCE_FIELDS: [&str; 4] = ["inlineCode", "inline_code", "inlineString", "inline_string"];

/// Returns what keeps a script from running, with its line.
pub(super) fn fault(source: &str) -> Option<String> {
    check::syntax(source).err().or_else(|| check::unavailable(source)).map(|fault| fault.to_string())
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
