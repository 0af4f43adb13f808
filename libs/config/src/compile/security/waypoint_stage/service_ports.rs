//! A waypoint sees the port and address of the Service, and a workload only its own. So the conditions on these are
//! decided here, for each port of the Service.

use std::collections::BTreeSet;

use isthmus_mesh::model::security::authorization::{Attribute, AuthorizationPolicy, Condition};

/// No call has this port.
const NO_PORT: &str = "0";
/// A key that no proxy can evaluate: a rule with it allows nothing, and denies whatever the address is.
const SERVICE_ADDRESS: &str = "the address of the Service";

/// What a condition comes to at one port of a Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Holds,
    Fails,
    /// It tests the address that was called, which the workload does not learn.
    Unknown,
}

/// The conditions of a policy on the port or address of the destination, in their order.
pub(super) struct AddressTests(Vec<Test>);

enum Test {
    /// `among` is `None` if the condition has no `values`.
    Port {
        among: Option<BTreeSet<u16>>,
        except: BTreeSet<u16>,
    },
    Address,
}

impl AddressTests {
    pub(super) fn new(policy: &AuthorizationPolicy) -> Self {
        let numbers =
            |values: &[String]| -> BTreeSet<u16> { values.iter().filter_map(|one| one.parse().ok()).collect() };
        let test = |condition: &mut Condition| match condition.key {
            Attribute::Port => Test::Port {
                among: (!condition.values.is_empty()).then(|| numbers(&condition.values)),
                except: numbers(&condition.not_values),
            },
            _ => Test::Address,
        };
        let mut policy = policy.clone();
        Self(conditions(&mut policy).map(test).collect())
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn outcomes(&self, port: u16) -> Vec<Outcome> {
        let outcome = |test: &Test| match test {
            Test::Port { among, except } => {
                let holds = among.as_ref().is_none_or(|among| among.contains(&port)) && !except.contains(&port);
                if holds { Outcome::Holds } else { Outcome::Fails }
            }
            Test::Address => Outcome::Unknown,
        };
        self.0.iter().map(outcome).collect()
    }
}

/// Returns the policy with its conditions decided. Its rules keep their numbers. Without outcomes it stays as it is.
pub(super) fn apply(policy: &AuthorizationPolicy, outcomes: &[Outcome]) -> AuthorizationPolicy {
    let mut policy = policy.clone();
    for (condition, outcome) in conditions(&mut policy).zip(outcomes) {
        match outcome {
            Outcome::Holds => {
                *condition = Condition { key: Attribute::Port, values: vec![], not_values: vec![NO_PORT.into()] };
            }
            Outcome::Fails => {
                *condition = Condition { key: Attribute::Port, values: vec![NO_PORT.into()], not_values: vec![] };
            }
            Outcome::Unknown => condition.key = Attribute::Unknown(SERVICE_ADDRESS.into()),
        }
    }
    policy
}

fn conditions(policy: &mut AuthorizationPolicy) -> impl Iterator<Item = &mut Condition> {
    let all = policy.rules.iter_mut().flat_map(|rule| rule.to.iter_mut().flatten().chain(&mut rule.when));
    all.filter(|condition| matches!(condition.key, Attribute::Port | Attribute::DestinationIp))
}
