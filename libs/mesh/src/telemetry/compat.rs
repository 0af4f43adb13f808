//! Telemetry for proxies before wire version 3. They refuse a whole resource if its CEL has an accessor of times or an
//! unknown name, so they get an expression without a value in place of such a one. Control no longer serves them.
#![cfg_attr(clippy, deprecated = "this is a released form; use the current one")]

use serde_json::{Map, Value};

use super::{
    Expression, MeshConfig,
    format::{JsonTemplate, Template},
    mesh_config::Encoding,
    provider::FileLogFormat,
    spec::{CustomTag, TelemetrySpec},
};

/// Every release reads this, and finds no value for it.
const NO_VALUE: &str = "1/0";

#[doc(hidden)]
impl MeshConfig {
    /// Replaces the expressions that older proxies refuse.
    pub fn downgrade(&mut self) {
        let format = &mut self.access_log_format;
        if self.access_log_encoding != Some(Encoding::Json) {
            downgrade_text(format);
        } else if let Ok(mut members) = serde_json::from_str(format) {
            downgrade_members(&mut members);
            *format = Value::Object(members).to_string();
        }
        for provider in &mut self.extension_providers {
            match provider.envoy_file_access_log.as_mut().and_then(|log| log.log_format.as_mut()) {
                Some(FileLogFormat::Text(text)) => text.downgrade(),
                Some(FileLogFormat::Labels(json)) => json.downgrade(),
                None => {}
            }
            if let Some(log) = &mut provider.envoy_otel_als {
                log.log_format.text.downgrade();
                log.log_format.labels.values_mut().for_each(Template::downgrade);
            }
        }
    }
}

#[doc(hidden)]
impl TelemetrySpec {
    /// Replaces the expressions that older proxies refuse. A log with such a filter gets every request.
    pub fn downgrade(&mut self) {
        for (_, tag) in self.tracing.iter_mut().flat_map(|rule| &mut rule.custom_tags).flatten() {
            if let CustomTag::Formatter { value } = tag {
                value.downgrade();
            }
        }
        for change in self.metrics.iter_mut().flat_map(|rule| &mut rule.overrides) {
            change.tag_overrides.values_mut().for_each(|tag| replace_newer(&mut tag.value, NO_VALUE));
        }
        for rule in &mut self.access_logging {
            replace_newer(&mut rule.filter.expression, "true");
        }
    }
}

impl Template {
    pub(crate) fn downgrade(&mut self) {
        let mut source = String::from(self.clone());
        for expression in self.expressions().filter(|expression| expression.needs_version_3()) {
            let operator = format!("%CEL({})", String::from(expression.clone()));
            // The end of the operator tells it from a longer one that begins alike.
            for end in ['%', ':'] {
                source = source.replace(&format!("{operator}{end}"), &format!("%CEL({NO_VALUE}){end}"));
            }
        }
        *self = source.try_into().unwrap_or_default();
    }
}

impl JsonTemplate {
    pub(crate) fn downgrade(&mut self) {
        let mut members = std::mem::take(self).into();
        downgrade_members(&mut members);
        *self = members.try_into().unwrap_or_default();
    }
}

fn replace_newer(expression: &mut Option<Expression>, replacement: &str) {
    if expression.as_ref().is_some_and(Expression::needs_version_3) {
        *expression = replacement.parse().ok();
    }
}

fn downgrade_text(source: &mut String) {
    if let Ok(mut template) = Template::try_from(source.clone()) {
        template.downgrade();
        *source = template.into();
    }
}

fn downgrade_members(members: &mut Map<String, Value>) {
    for member in members.values_mut() {
        match member {
            Value::String(source) => downgrade_text(source),
            Value::Object(members) => downgrade_members(members),
            _ => {}
        }
    }
}
