//! The requests of a flow that the sidecars of servers declined. Any workload can report declines under any name, so the
//! names are checked and limited. Declines for whose names there is no room still count.

use isthmus_mesh::name::EndpointId;
use prost::Message;

/// The endpoints that a flow names. Further ones keep only their zone.
const MAX_ENDPOINTS: usize = 8;
/// The entries of a flow that have any name. One more entry has the rest.
const MAX_NAMED: usize = MAX_ENDPOINTS + 4;
/// The number of entries of a flow.
pub(super) const MAX_ENTRIES: usize = MAX_NAMED + 1;
/// The bytes of all names in a window, which leaves most of a summary to the flows.
pub(super) const NAME_BUDGET: usize = 16 << 10;
/// A zone is the value of a Kubernetes label.
const MAX_ZONE: usize = 63;

/// The requests that one endpoint declined, by the state of its application.
#[derive(Clone, PartialEq, Message)]
pub struct Declines {
    /// The id of the endpoint; empty for a sum of endpoints.
    #[prost(string, tag = "1")]
    pub endpoint: String,
    /// Its zone; empty if it is not known.
    #[prost(string, tag = "2")]
    pub zone: String,
    /// The application answers, but more requests wait than it works on.
    #[prost(uint64, tag = "3")]
    pub overloaded: u64,
    /// The application has stopped answering.
    #[prost(uint64, tag = "4")]
    pub hanging: u64,
    /// The application answers with errors.
    #[prost(uint64, tag = "5")]
    pub failing: u64,
}

impl Declines {
    /// Returns the declines of all causes.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.overloaded.saturating_add(self.hanging).saturating_add(self.failing)
    }

    pub(crate) fn add_counts(&mut self, more: &Self) {
        self.overloaded = self.overloaded.saturating_add(more.overloaded);
        self.hanging = self.hanging.saturating_add(more.hanging);
        self.failing = self.failing.saturating_add(more.failing);
    }

    pub(super) fn has_valid_names(&self) -> bool {
        is_endpoint(&self.endpoint) && is_zone(&self.zone)
    }

    /// Adds the counts to the entries of a flow. New names are paid from `name_budget`.
    pub(super) fn add_to(&self, entries: &mut Vec<Self>, name_budget: &mut usize) {
        if self.total() == 0 {
            return;
        }
        let endpoint = if is_endpoint(&self.endpoint) { self.endpoint.as_str() } else { "" };
        let zone = if is_zone(&self.zone) { self.zone.as_str() } else { "" };
        for (endpoint, zone, limit) in [(endpoint, zone, MAX_ENDPOINTS), ("", zone, MAX_NAMED), ("", "", MAX_ENTRIES)] {
            if let Some(entry) = entries.iter_mut().find(|entry| entry.endpoint == endpoint && entry.zone == zone) {
                entry.add_counts(self);
                return;
            }
            let cost = endpoint.len() + zone.len();
            if entries.len() < limit && cost <= *name_budget {
                *name_budget -= cost;
                entries.push(Self { endpoint: endpoint.into(), zone: zone.into(), ..*self });
                return;
            }
        }
    }
}

fn is_endpoint(text: &str) -> bool {
    text.is_empty() || text.parse::<EndpointId>().is_ok()
}

fn is_zone(text: &str) -> bool {
    text.len() <= MAX_ZONE && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
