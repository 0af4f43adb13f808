//! A JSON object whose texts have command operators.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

use super::{template::Template, write};
use crate::telemetry::attribute::{Attribute, Attributes, Value};

/// Keys of one object.
const MAX_KEYS: usize = 128;

/// A JSON object whose texts have command operators.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Map<String, Json>", into = "Map<String, Json>")]
pub struct JsonTemplate {
    source: Map<String, Json>,
    /// Each with its key as JSON.
    members: Vec<(String, Member)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Member {
    Template(Template),
    Object(JsonTemplate),
    Fixed(String),
}

impl JsonTemplate {
    /// Returns true if it has no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Checks the names in its expressions, as [`Template::check_names`] does.
    ///
    /// # Errors
    /// Describes the first unknown name, with its key.
    pub fn check_names(&self) -> Result<(), String> {
        self.members.iter().try_for_each(|(key, member)| {
            let checked = match member {
                Member::Template(template) => template.check_names(),
                Member::Object(object) => object.check_names(),
                Member::Fixed(_) => Ok(()),
            };
            checked.map_err(|reason| format!("{key}: {reason}"))
        })
    }

    pub(super) fn reads(&self, test: fn(&Attribute) -> bool) -> bool {
        self.members.iter().any(|(_, member)| match member {
            Member::Template(template) => template.reads(test),
            Member::Object(object) => object.reads(test),
            Member::Fixed(_) => false,
        })
    }

    /// Returns the object for a request, with `null` for what it does not have.
    pub(crate) fn text(&self, request: &impl Attributes) -> String {
        let mut text = String::new();
        self.write(&mut text, request, Some("null"));
        text
    }

    /// Writes the object. `missing` is the JSON for what a request does not have; `None` leaves the key out.
    pub(super) fn write(&self, out: &mut String, request: &impl Attributes, missing: Option<&str>) {
        out.push('{');
        for (key, member) in &self.members {
            let start = out.len();
            out.extend([if out.ends_with('{') { "" } else { "," }, key, ":"]);
            match member {
                Member::Fixed(json) => out.push_str(json),
                Member::Object(object) => object.write(out, request, missing),
                Member::Template(template) => match (template.value(request), missing) {
                    (Some(value), _) => {
                        let quote = matches!(value, Value::Text(_) | Value::Time(_)).then_some('"');
                        out.extend(quote);
                        write::value(out, &value, write::json_escaped);
                        out.extend(quote);
                    }
                    (None, Some(missing)) => out.push_str(missing),
                    (None, None) => out.truncate(start),
                },
            }
        }
        out.push('}');
    }
}

impl TryFrom<Map<String, Json>> for JsonTemplate {
    type Error = String;

    fn try_from(source: Map<String, Json>) -> Result<Self, String> {
        if source.len() > MAX_KEYS {
            return Err(format!("the format has {} keys; the limit is {MAX_KEYS}", source.len()));
        }
        let member = |(key, value): (String, Json)| {
            let member = match value {
                Json::String(text) => text.try_into().map(Member::Template),
                Json::Object(object) => object.try_into().map(Member::Object),
                Json::Array(_) => Err("a list is not supported; write a text or an object".into()),
                fixed => Ok(Member::Fixed(fixed.to_string())),
            };
            let member = member.map_err(|reason| format!("{key}: {reason}"))?;
            Ok((Json::String(key).to_string(), member))
        };
        Ok(Self { members: source.clone().into_iter().map(member).collect::<Result<_, String>>()?, source })
    }
}

impl From<JsonTemplate> for Map<String, Json> {
    fn from(template: JsonTemplate) -> Self {
        template.source
    }
}
