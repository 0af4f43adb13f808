//! How wire versions before 3 spell waypoints: in the labels of targets, under names that no pod can have. A marked target
//! selects nothing at a proxy of wire version 1, which knows no waypoints.

mod compat;

use super::{Account, Binding};
use crate::model::security::{Labels, Target};

/// The label with the mark. The labels of Kubernetes cannot have a `*`.
const MARK: &str = "*waypoint";
/// The beginning of a label whose rest is the name of a label that the workload must lack.
const WITHOUT: &str = "*waypoint-without:";

/// What a marked target says. Marks exist only in JSON; [`crate::model::legacy`] turns them into [`super::Waypoints`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark<'a> {
    /// The policy belongs to [`super::Stage::Waypoint`] on the selected ports.
    Policy,
    /// The selected ports are bound to a waypoint. The policy does not apply.
    Binding(Binding<'a>),
    /// An ingress has this service account. The policy does not apply.
    Ingress(Account<'a>),
}

impl<'a> Mark<'a> {
    /// Returns a target as it was before it got its mark.
    pub(in crate::model) fn strip(marked: &Target) -> Target {
        let mut target = marked.clone();
        target.labels.retain(|name, _| name != MARK && !name.starts_with(WITHOUT));
        let absent = marked.labels.keys().filter_map(|name| name.strip_prefix(WITHOUT));
        target.without_labels.extend(absent.map(String::from));
        target
    }

    /// Returns the mark of a target, if it has one.
    pub(in crate::model) fn of(target: &'a Target) -> Option<Self> {
        let parts: Vec<&'a str> = target.labels.get(MARK)?.splitn(3, '/').collect();
        Some(match *parts.as_slice() {
            [kind @ ("binding" | "binding-with-ingress"), namespace, name] => {
                Self::Binding(Binding { account: Account { namespace, name }, serves_ingress: kind != "binding" })
            }
            ["ingress", namespace, name] => Self::Ingress(Account { namespace, name }),
            // Bindings travel with a denial, so an unknown mark denies.
            _ => Self::Policy,
        })
    }
}

/// Returns true if a selector has a label that only marks may use. A user's selector must not pass for a mark.
#[must_use]
pub fn has_reserved_label(selector: &Labels) -> bool {
    selector.keys().any(|name| name.starts_with(MARK))
}
