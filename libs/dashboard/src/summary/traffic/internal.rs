//! Adds and reads flows, for this crate and for control.

use super::{FlowCounts, FlowTable, Rejections, Traffic};

#[doc(hidden)]
impl Traffic {
    /// Returns the flows.
    pub fn each_flow(&self) -> impl Iterator<Item = FlowCounts<'_>> {
        self.flows.iter().filter_map(|flow| self.with_names(flow))
    }
}

#[doc(hidden)]
impl FlowCounts<'_> {
    /// Returns true if the caller has used the service. A pool of TCP connections does so without opening new ones.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.counts.total() > 0 || self.exchanges.open > 0
    }
}

#[doc(hidden)]
impl FlowTable {
    /// Adds to a flow. A new one is ignored unless `exists` confirms its service and its cluster.
    pub fn record(&mut self, more: FlowCounts<'_>, exists: impl FnOnce() -> bool) {
        let FlowCounts { key, counts, rejections, exchanges, statuses } = more;
        let index = self.find(key).or_else(|| exists().then(|| self.find_or_insert(self.within_limit(key))));
        if let Some(flow) = index.and_then(|index| self.traffic.flows.get_mut(index)) {
            flow.counts.add(counts, &mut self.name_budget);
            if rejections != Rejections::default() {
                flow.rejections.get_or_insert_default().add(rejections);
            }
            if !exchanges.is_empty() {
                flow.exchanges.get_or_insert_default().add(exchanges);
            }
            for (code, count) in statuses.iter() {
                flow.statuses.get_or_insert_default().add(code.number(), count);
            }
        }
    }
}
