//! The annotations by which an EnvoyFilter or a TrafficExtension raises the limits of its scripts.

use std::{collections::BTreeMap, time::Duration};

use isthmus_lua::limits::MAX_TIME;
use isthmus_mesh::{duration, model::filter::ScriptLimits};

pub(crate) const TIME_ANNOTATION: &str = "isthmus.dev/scriptTimeLimit";
pub(crate) const BODY_ANNOTATION: &str = "isthmus.dev/scriptBodyLimit";
const HIGHEST_TIME: Duration = Duration::from_secs(60);

/// Reads the limits. The error has the field and the reason.
pub(crate) fn parse(annotations: &BTreeMap<String, String>) -> Result<ScriptLimits, (String, String)> {
    let invalid = |name: &str, remedy: &str| (format!("metadata.annotations[{name}]"), remedy.to_owned());
    let time = annotations.get(TIME_ANNOTATION).map(|text| {
        let time = duration::parse(text).filter(|time| (MAX_TIME..=HIGHEST_TIME).contains(time));
        time.ok_or_else(|| invalid(TIME_ANNOTATION, "write a time from 250ms to 60s, such as 2s"))
    });
    let body = annotations.get(BODY_ANNOTATION).map(|text| {
        let bytes =
            mebibytes(text).filter(|bytes| (ScriptLimits::DEFAULT_BODY..=ScriptLimits::MAX_BODY).contains(bytes));
        bytes.ok_or_else(|| invalid(BODY_ANNOTATION, "write a whole number of Mi from 1Mi to 128Mi, such as 8Mi"))
    });
    Ok(ScriptLimits { time: time.transpose()?, body: body.transpose()? })
}

/// Returns the bytes of a text such as `8Mi`.
fn mebibytes(text: &str) -> Option<usize> {
    text.strip_suffix("Mi")?.parse::<usize>().ok()?.checked_mul(1 << 20)
}
