//! Writes marks, which only proxies of wire version 2 need. Control no longer serves them.
#![cfg_attr(clippy, deprecated = "this is a released form; use the current one")]

use super::{Binding, MARK, Mark, Target, WITHOUT};

#[doc(hidden)]
#[allow(clippy::elidable_lifetime_names, reason = "the released signature names it")]
impl<'a> Mark<'a> {
    /// Returns a target with this mark, for the workloads of `target` that have none of the labels in `without`.
    #[must_use]
    pub fn on(self, target: &Target, without: &[&str]) -> Target {
        let text = match self {
            Self::Policy => "policy".to_owned(),
            Self::Binding(Binding { account, serves_ingress: false }) => format!("binding/{account}"),
            Self::Binding(Binding { account, serves_ingress: true }) => format!("binding-with-ingress/{account}"),
            Self::Ingress(account) => format!("ingress/{account}"),
        };
        let mut marked = target.clone();
        marked.labels.insert(MARK.into(), text);
        marked.without_labels.clear();
        marked.services.clear();
        marked.service_port = None;
        let absent = without.iter().copied().chain(target.without_labels.iter().map(String::as_str));
        marked.labels.extend(absent.map(|name| (format!("{WITHOUT}{name}"), String::new())));
        marked
    }
}
