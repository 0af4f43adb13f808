//! Changes of headers: which are possible, and the values of those with command operators.

use std::{borrow::Cow, collections::HashMap};

pub use crate::header_name::is_changeable;
use crate::{
    header_name,
    model::HeaderOperations,
    telemetry::{
        attribute::{Attribute, Attributes},
        format::Template,
    },
};

/// Checks the change of a header with a lower-case name.
///
/// # Errors
/// Says what is wrong with the name or the value.
pub fn check(name: &str, value: &str) -> Result<(), String> {
    header_name::check(name)?;
    if value.contains(is_forbidden) {
        return Err(format!("the value of {name} has a line break or another control character; write it in one line"));
    }
    Template::try_from(value.to_owned())?.check_names()
}

fn is_forbidden(letter: char) -> bool {
    letter.is_ascii_control() && letter != '\t'
}

/// The values with command operators among some changes of headers, parsed once.
#[derive(Clone, Debug, Default)]
pub struct Formats(HashMap<String, Template>);

impl Formats {
    pub(crate) fn new<'a>(operations: impl Iterator<Item = &'a HeaderOperations>) -> Self {
        let values = operations.flat_map(|operations| operations.set.values().chain(operations.add.values()));
        let formats = values.filter(|value| value.contains('%'));
        Self(formats.filter_map(|value| Some((value.clone(), value.clone().try_into().ok()?))).collect())
    }

    /// Returns true if a value reads headers of the response.
    #[must_use]
    pub fn needs_response_headers(&self, operations: &HeaderOperations) -> bool {
        let values = operations.set.values().chain(operations.add.values());
        values.filter_map(|value| self.0.get(value)).any(|template| template.reads(Attribute::needs_response_headers))
    }

    /// Returns the value of a header for a request. `None`: it is empty, and the header is not set, as in Envoy.
    pub fn value<'a>(&self, format: &'a str, request: &impl Attributes) -> Option<Cow<'a, str>> {
        let value = self.0.get(format).map_or(Cow::from(format), |template| template.verbatim(request).into());
        let value = if value.contains(is_forbidden) { value.replace(is_forbidden, " ").into() } else { value };
        (!value.is_empty()).then_some(value)
    }
}
