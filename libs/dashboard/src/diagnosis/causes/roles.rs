//! Who calls whom, as far as the last window and the deviations show it.

use std::collections::{HashMap, HashSet};

use super::harm::{Harm, is_on_its_way};
use crate::{diagnosis::deviations::Call, state::State, summary::Signal};

#[derive(Default)]
pub(super) struct Roles<'a> {
    /// By caller. A service is repeated for each of its flows.
    callees: HashMap<&'a str, Vec<&'a str>>,
    servers: HashSet<&'a str>,
}

impl<'a> Roles<'a> {
    pub(super) fn new(state: &'a State, calls: &[Call<'a>]) -> Self {
        let flows = state.reporting().flat_map(|(_, summary)| summary.traffic.each_flow());
        let pairs = flows.map(|flow| (flow.key.caller, flow.key.service));
        let deviating = calls.iter().map(|call| (call.deviation.caller.as_str(), call.deviation.service.as_str()));
        let mut roles = Self::default();
        for (caller, service) in pairs.chain(deviating) {
            roles.callees.entry(caller).or_default().push(service);
            roles.servers.insert(service);
        }
        roles
    }

    pub(super) fn makes_calls(&self, service: &str) -> bool {
        self.callees.contains_key(service)
    }

    /// Returns the services that this one calls, directly or through others.
    pub(super) fn dependencies(&self, service: &'a str) -> HashSet<&'a str> {
        let mut found = HashSet::new();
        let mut open = vec![service];
        while let Some(caller) = open.pop() {
            open.extend(self.callees.get(caller).into_iter().flatten().filter(|callee| found.insert(**callee)));
        }
        found
    }

    /// Returns true if a client that serves nothing itself gets bad answers, or none.
    pub(super) fn fails_entry(&self, harm: &Harm<'_>) -> bool {
        harm.leading().iter().any(|&Call { deviation, is_active, .. }| {
            let is_lost = !matches!(deviation.signal(), Signal::Latency | Signal::Declines);
            is_lost && is_active && !is_on_its_way(deviation) && !self.servers.contains(deviation.caller.as_str())
        })
    }
}
