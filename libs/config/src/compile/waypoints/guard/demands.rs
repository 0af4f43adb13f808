//! What the enforced policies of a waypoint read of a request, and whether a route changes that.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    jwt::TokenLocation,
    model::{
        Actions, HeaderOperations,
        security::authorization::{Action, Attribute},
    },
};

use crate::{
    compile::{authorization, inputs::located::Located},
    resource::{Body, istio::security::SecuritySpec},
};

/// The policies among some that can deny a call.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Demands {
    /// Kind, namespace and name of each.
    pub(super) policies: BTreeSet<String>,
    /// The ALLOW policies among them.
    pub(super) allowing: BTreeSet<String>,
    /// The RequestAuthentications among them.
    pub(super) verifying: BTreeSet<String>,
    /// The parts of a request that a route can change, each with a policy that reads it.
    parts: BTreeMap<Part, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Path,
    Host,
    Header(String),
}

impl Part {
    /// Policies take `x_a` for `x-a`, as some servers do.
    fn of_header(name: &str) -> Self {
        match name.to_ascii_lowercase().as_str() {
            ":path" => Self::Path,
            "host" | ":authority" => Self::Host,
            name => Self::Header(name.replace('_', "-")),
        }
    }

    fn of_attribute(attribute: &Attribute) -> Option<Self> {
        match attribute {
            Attribute::Path => Some(Self::Path),
            Attribute::Host => Some(Self::Host),
            Attribute::Header(name) => Some(Self::of_header(name)),
            _ => None,
        }
    }
}

impl Demands {
    pub(super) fn new(policies: &[Located]) -> Self {
        let mut demands = Self::default();
        for located in policies {
            let Some(parts) = parts_read_by(located) else { continue };
            let name = located.describe();
            for part in parts {
                demands.parts.entry(part).or_insert_with(|| name.clone());
            }
            match &located.object.body {
                Body::Security(SecuritySpec::Authorization(spec))
                    if authorization::policy(&located.object.metadata, spec).action == Action::Allow =>
                {
                    demands.allowing.insert(name.clone());
                }
                Body::Security(SecuritySpec::Request(_)) => {
                    demands.verifying.insert(name.clone());
                }
                _ => {}
            }
            demands.policies.insert(name);
        }
        demands
    }

    /// Says which action of a route changes something that a policy reads.
    pub(super) fn broken_by(&self, actions: &Actions) -> Option<String> {
        let path = actions.rewrite_path.as_ref().and_then(|_| self.describe(&Part::Path));
        let host = || actions.rewrite_authority.as_ref().and_then(|_| self.describe(&Part::Host));
        path.or_else(host).or_else(|| self.broken_by_headers(&actions.headers.request))
    }

    pub(super) fn broken_by_headers(&self, changes: &HeaderOperations) -> Option<String> {
        let mut names = changes.remove.iter().chain(changes.set.keys()).chain(changes.add.keys());
        names.find_map(|name| self.describe(&Part::of_header(name)))
    }

    fn describe(&self, part: &Part) -> Option<String> {
        let policy = self.parts.get(part)?;
        let part = match part {
            Part::Path => "the path".to_owned(),
            Part::Host => "the host".to_owned(),
            Part::Header(name) => format!("the header {name}"),
        };
        Some(format!("the route changes {part}, which {policy} reads at the waypoint"))
    }
}

/// Returns `None` for a policy that denies nothing.
fn parts_read_by(located: &Located) -> Option<Vec<Part>> {
    let Body::Security(spec) = &located.object.body else { return None };
    match spec {
        SecuritySpec::Authorization(spec) => {
            let policy = authorization::policy(&located.object.metadata, spec);
            if policy.dry_run || policy.action == Action::Audit {
                return None;
            }
            let lists = policy.rules.iter().flat_map(|rule| rule.from.iter().chain(&rule.to).chain([&rule.when]));
            Some(lists.flatten().filter_map(|condition| Part::of_attribute(&condition.key)).collect())
        }
        SecuritySpec::Request(spec) => {
            let locations = spec.rules().into_iter().flat_map(|rule| rule.locations);
            let header = |location| match location {
                TokenLocation::Header { name, .. } => Some(Part::of_header(&name)),
                TokenLocation::Cookie(_) => Some(Part::of_header("cookie")),
                TokenLocation::Parameter(_) => None,
            };
            Some(locations.filter_map(header).collect())
        }
        SecuritySpec::Invalid(..) => authorization::replacement(located).map(|_| vec![]),
        SecuritySpec::Peer(_) => None,
    }
}
