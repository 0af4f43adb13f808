//! Renders the chart as `helm template --no-hooks` does.
//!
//! The templates see a first installation, and `lookup` finds nothing. The chart uses lookups and hooks for what the
//! installer does in steps of its own: it keeps the CRDs of others, replaces immutable objects, and ends ambient mode.

mod data;
mod functions;

use std::{collections::BTreeMap, sync::LazyLock};

use gotmpl::{Template, TemplateError};
use serde_json::{Value, json};

use crate::{embedded, error::Error, values, yaml};

/// The order in which Helm installs the chart's kinds. All other kinds follow by name.
const KIND_ORDER: [&str; 18] = [
    "PriorityClass",
    "Namespace",
    "NetworkPolicy",
    "ResourceQuota",
    "PodDisruptionBudget",
    "ServiceAccount",
    "ConfigMap",
    "CustomResourceDefinition",
    "ClusterRole",
    "ClusterRoleBinding",
    "Role",
    "RoleBinding",
    "Service",
    "DaemonSet",
    "Deployment",
    "StatefulSet",
    "MutatingWebhookConfiguration",
    "ValidatingWebhookConfiguration",
];

/// All templates: each file under its path, and what the files define.
#[expect(clippy::expect_used, reason = "the templates are part of the program, and the tests parse them")]
static TEMPLATES: LazyLock<Template> = LazyLock::new(|| parse_templates().expect("the chart's templates are valid"));

/// Returns the chart's objects for values that are merged into its defaults, in the order in which Helm installs them.
///
/// # Errors
/// If the templates refuse the values. The schema is not consulted, because it has checked each value at its source.
pub fn render(given: &Value) -> Result<Vec<Value>, Error> {
    let context = context(given);
    let mut objects = vec![];
    for (name, _) in embedded::files("templates/").filter(|(name, _)| !name.starts_with("templates/_")) {
        let text =
            TEMPLATES.execute_template_to_string(name, &context).map_err(|error| match functions::refusal(&error) {
                Some(message) => Error::Invalid(message.to_owned()),
                None => Error::Template { name, reason: error.to_string() },
            })?;
        // Go writes this text for a missing value, and Helm removes it.
        let text = text.replace("<no value>", "");
        objects.extend(yaml::rendered_documents(&text).map_err(|reason| Error::Template { name, reason })?);
    }
    objects.retain(|object| object.pointer("/metadata/annotations/helm.sh~1hook").is_none());
    objects.sort_by(|a, b| position(a).cmp(&position(b)));
    Ok(objects)
}

fn position(object: &Value) -> (usize, Option<&str>) {
    let kind = object.get("kind").and_then(Value::as_str);
    (KIND_ORDER.iter().take_while(|known| Some(**known) != kind).count(), kind)
}

/// Returns the built-in objects of Helm that the chart uses.
fn context(given: &Value) -> gotmpl::Value {
    let mut values = values::with_defaults(given);
    // In Helm this is a method, which the engine does not have.
    let as_map = json!({ "AsMap": values });
    values::merge(&mut values, &as_map);
    data::from_json(&json!({
        "Values": values,
        "Chart": { "AppVersion": embedded::METADATA.get("appVersion") },
        "Release": { "Name": "isthmus", "Namespace": "isthmus-system", "IsUpgrade": false },
        "Files": BTreeMap::from_iter(embedded::files("files/")),
    }))
}

fn parse_templates() -> gotmpl::Result<Template> {
    let mut all = functions::add_to(Template::new("")).func("include", include);
    for (path, text) in embedded::files("templates/") {
        // Unlike Go, gotmpl 0.6 also trims the white space after a comment that only asks to trim the space before it.
        let text = text.replace("{{- /*", r#"{{- "" }}{{/*"#);
        let file = Template::new(path).parse(&text)?;
        for (name, tree) in file.templates().into_iter().filter_map(|name| Some((name, file.lookup(name)?))) {
            all = all.add_parse_tree(name, tree.clone());
        }
    }
    Ok(all)
}

fn include(arguments: &[gotmpl::Value]) -> gotmpl::Result<gotmpl::Value> {
    let [gotmpl::Value::String(name), context] = arguments else {
        return Err(TemplateError::Exec("include takes a name and a value".into()));
    };
    TEMPLATES.execute_template_to_string(name, context).map(Into::into)
}
