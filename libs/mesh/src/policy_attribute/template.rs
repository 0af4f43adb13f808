//! Path templates: `{*}` matches one segment that is not empty, and `{**}` any text, slashes included.

use std::str::FromStr;

/// The most segments of a template. It bounds the depth of the index.
const MAX_SEGMENTS: usize = 64;

/// A path with at least one operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    /// The segments before `{**}`, from the empty one before the first slash. `None` is `{*}`.
    pub(crate) segments: Vec<Option<String>>,
    /// The text after `{**}`, if the template has that operator.
    pub(crate) suffix: Option<String>,
}

impl Template {
    pub(super) fn matches(&self, path: &str) -> bool {
        let mut parts = path.splitn(self.segments.len() + 1, '/');
        let starts_alike = self.segments.iter().all(|segment| {
            parts.next().is_some_and(|part| segment.as_ref().map_or(!part.is_empty(), |literal| literal == part))
        });
        starts_alike
            && match (&self.suffix, parts.next()) {
                (Some(suffix), Some(rest)) => rest.ends_with(suffix),
                (suffix, rest) => suffix.is_none() && rest.is_none(),
            }
    }

    /// Returns true if the text has only slashes and the `pchar` of RFC 3986.
    pub(super) fn is_valid_path(text: &str) -> bool {
        text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;:@=".contains(&byte))
    }
}

impl FromStr for Template {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        for literal in text.trim_matches('/').split('/').filter(|segment| !["{*}", "{**}"].contains(segment)) {
            if literal.contains(['{', '}']) {
                return Err("braces are only for {*} and {**}, each as a whole segment");
            }
            if literal.is_empty() || literal.contains('*') || !Self::is_valid_path(literal) {
                return Err("the other segments of a template must be literal, without * and not empty");
            }
        }
        if !text.starts_with('/') {
            return Err("a template must begin with /");
        }
        if text.matches('/').count() > MAX_SEGMENTS {
            return Err("a template has at most 64 segments");
        }
        let (start, suffix) = text.split_once("/{**}").map_or((text, None), |(start, suffix)| (start, Some(suffix)));
        if suffix.is_some_and(|suffix| suffix.contains('{')) {
            return Err("{**} must be the last operator");
        }
        let segments = start.split('/').map(|segment| (segment != "{*}").then(|| segment.into())).collect();
        Ok(Self { segments, suffix: suffix.map(Into::into) })
    }
}
