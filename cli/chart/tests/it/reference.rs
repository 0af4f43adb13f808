//! Writes the tables of `docs/reference/values.md` from the comments and defaults of the chart's `values.yaml`.

use isthmus_chart::values;
use regex::Regex;
use serde_json::Value;

use crate::CHART;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/values.md");
const COMMAND: &str = "ISTHMUS_GOLDEN=write cargo test -p isthmus-chart reference";
/// The page lists these for `control`, and for another component only where they differ.
const POD_VALUES: [&str; 7] = [
    "podDisruptionBudget",
    "priorityClassName",
    "nodeSelector",
    "tolerations",
    "affinity",
    "podAnnotations",
    "podLabels",
];

/// A key of `values.yaml` that begins a line.
struct Key {
    name: String,
    comment: String,
    /// It has a default, and not only further keys.
    is_value: bool,
}

fn keys(text: &str) -> Vec<Key> {
    let key_line = Regex::new(r"^( *)(\w+):( .*)?$").unwrap();
    let mut keys: Vec<Key> = vec![];
    let mut path = vec![];
    let mut comment = vec![];
    for line in text.lines() {
        if let Some(text) = line.trim_start().strip_prefix("# ") {
            comment.push(comment_line(text));
            continue;
        }
        let comment = std::mem::take(&mut comment).join(" ");
        let Some(parts) = key_line.captures(line) else { continue };
        path.truncate(parts[1].len() / 2);
        path.push(parts[2].to_owned());
        let name = path.join(".");
        let is_entry = keys.last().is_some_and(|last| last.is_value && name.starts_with(&format!("{}.", last.name)));
        if !is_entry {
            let is_value = parts.get(3).is_some() || values::names().any(|known| known == name);
            keys.push(Key { name, comment, is_value });
        }
    }
    keys
}

/// An indented line is an example, or a choice with its meaning.
fn comment_line(text: &str) -> String {
    match text.strip_prefix("  ").map(|indented| indented.split_once("  ")) {
        None => text.replace('*', r"\*"),
        Some(None) => format!("`{}`", text.trim()),
        Some(Some((choice, meaning))) => format!("<br>`{choice}`: {}.", meaning.trim()),
    }
}

fn flow_style(value: &Value) -> String {
    match value {
        Value::String(text) if text.contains(char::is_alphabetic) => text.clone(),
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(flow_style)).join(", ")),
        Value::Object(fields) => {
            let entries = fields.iter().map(|(key, value)| format!("{key}: {}", flow_style(value)));
            format!("{{{}}}", Vec::from_iter(entries).join(", "))
        }
        _ => value.to_string(),
    }
}

fn tables() -> String {
    let page_path = Regex::new(r"docs/([\w/-]+/([\w-]+)\.md(#[\w-]+)?)").unwrap();
    let mut text = String::new();
    for Key { name, comment, is_value } in keys(&std::fs::read_to_string(format!("{CHART}/values.yaml")).unwrap()) {
        let comment = page_path.replace_all(&comment, "[$2](../$1)");
        let default = values::get(values::defaults(), &name).unwrap();
        let shown = if is_value { format!("`{}`", flow_style(default)) } else { String::new() };
        match name.split_once('.') {
            None if is_value => text += &format!("\n## {name}\n\n{comment} The default is {shown}.\n"),
            None => text += &format!("\n## {name}\n\n|value|default|meaning|\n|---|---|---|\n"),
            Some((_, key)) => {
                let is_common = POD_VALUES.contains(&key) && values::defaults()["control"][key] == *default;
                if !comment.is_empty() || (is_value && !is_common) {
                    text += &format!("|`{name}`|{shown}|{comment}|\n");
                }
            }
        }
    }
    text
}

#[test]
fn the_reference_has_the_values_of_the_chart() {
    let marker = format!("<!-- The rest is generated from the chart's values.yaml: {COMMAND} -->\n");
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (introduction, _) = page.split_once(&marker).expect("the page has the marker");
    let expected = format!("{introduction}{marker}{}", tables());
    if std::env::var("ISTHMUS_GOLDEN").is_ok_and(|mode| mode == "write") {
        std::fs::write(PAGE, expected).unwrap();
    } else {
        assert!(page == expected, "docs/reference/values.md differs from the chart; run {COMMAND}");
    }
}
