//! Finds the requests to a host that one ingress answers and another would not. Destinations and weights may differ.

use isthmus_mesh::public_host::{Answers, PublicHost, Rule};

/// Requests that a standby may not answer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Gap<'a> {
    /// The standby has no route for the requests of this rule.
    Missing(&'a Rule),
    /// Requests of the `wanted` rule take a rule that fails.
    Failing { wanted: &'a Rule, taken: &'a Rule },
    /// The standby has other matches, which may or may not take the requests of this rule.
    Unclear(&'a Rule),
    /// The rules differ, and a limit has cut them off.
    Unlisted,
}

impl<'a> Gap<'a> {
    /// Returns the rule that answers the requests now.
    pub(crate) fn rule(self) -> Option<&'a Rule> {
        match self {
            Self::Missing(wanted) | Self::Failing { wanted, .. } | Self::Unclear(wanted) => Some(wanted),
            Self::Unlisted => None,
        }
    }
}

pub(crate) fn gaps<'a>(home: &'a PublicHost, standby: &'a PublicHost) -> Vec<Gap<'a>> {
    if home.rules_digest == standby.rules_digest {
        return vec![];
    }
    if home.rules.is_empty() || standby.rules.is_empty() {
        return vec![Gap::Unlisted];
    }
    // A path that only the standby has takes requests out of a wider rule. A header that only it knows is for its own tests.
    let further = standby.rules.iter().filter(|rule| rule.requests.conditions.is_none());
    let mut gaps = vec![];
    for gap in home.rules.iter().chain(further).filter_map(|probe| gap(home, standby, probe)) {
        if !gaps.contains(&gap) {
            gaps.push(gap);
        }
    }
    gaps
}

/// Compares what the two hosts do with the requests of `probe`.
fn gap<'a>(home: &'a PublicHost, standby: &'a PublicHost, probe: &Rule) -> Option<Gap<'a>> {
    let needs_tls = probe.has_tls && home.has_tls;
    let rules = |host: &'a PublicHost| host.rules.iter().filter(move |rule| rule.has_tls || !needs_tls);
    let find = |host: &'a PublicHost| rules(host).find(|rule| rule.requests.include(&probe.requests));
    let wanted = find(home).filter(|rule| rule.answers != Answers::Nothing)?;
    match find(standby) {
        Some(taken) => (taken.answers < wanted.answers).then_some(Gap::Failing { wanted, taken }),
        None if rules(standby).any(|rule| rule.requests.may_overlap(&probe.requests)) => Some(Gap::Unclear(wanted)),
        None => Some(Gap::Missing(wanted)),
    }
}
