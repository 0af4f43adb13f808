//! Decides between objects that say different things for the same callers, and reports that on both.

use std::collections::BTreeMap;

use crate::compile::{
    finding::{Finding, Kind},
    inputs::located::Located,
};

/// The object that decided on each setting so far, with its field, by the setting's description.
pub(crate) type Owners<'a> = BTreeMap<String, (&'a Located, String)>;

/// Returns the sort key of an object. An object without a creation time counts as the oldest, as policies do.
pub(crate) fn precedence(located: &Located) -> (u64, &str, &str) {
    let metadata = &located.object.metadata;
    (metadata.created_ms.unwrap_or_default(), &metadata.name, &located.file)
}

/// Lets an object decide on a setting if no other one did. Otherwise it reports the other one, and returns the finding
/// for this one. `what` is the setting as the predicate of a sentence about the object.
pub(crate) fn claim<'a>(
    owners: &mut Owners<'a>,
    located: &'a Located,
    what: String,
    field: String,
    kind: Kind,
    findings: &mut Vec<Finding>,
) -> Option<Finding> {
    let Some((first, first_field)) = owners.get(&what) else {
        owners.insert(what, (located, field));
        return None;
    };
    if std::ptr::eq(*first, located) {
        return Some(located.finding(kind, field, format!("it {what} already; this one is left out")));
    }
    let is_older = precedence(first).0 < precedence(located).0;
    // Objects of different namespaces compete only if both are in root namespaces.
    let why = match (first.namespace() == located.namespace(), is_older) {
        (false, _) => "is in the root namespace that comes first",
        (true, true) => "is older",
        (true, false) => "comes first by name",
    };
    let taken = format!("{} {what} too, without effect: this object {why}", located.describe());
    findings.push(first.finding(Kind::TakesPrecedence, first_field.clone(), taken));
    Some(located.finding(kind, field, format!("{} {what} for the same callers already, and {why}", first.describe())))
}
