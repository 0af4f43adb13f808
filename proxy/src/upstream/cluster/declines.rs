//! Counts the declines of a cluster's endpoints for the load report, which has room for a few endpoints.

use isthmus_mesh::request::offer::Cause;
use isthmus_wire::feed::Declines;

/// The entries of one report. The last one is the sum of all further endpoints.
const MAX_ENTRIES: usize = 16;

#[derive(Default)]
pub(super) struct DeclineCounts(Vec<Declines>);

impl DeclineCounts {
    pub(super) fn add(&mut self, endpoint: &str, zone: &str, cause: Cause) {
        // An endpoint that is merely no better has no fault to report.
        if cause == Cause::NoBetter {
            return;
        }
        let known = self.0.iter().position(|entry| entry.endpoint == endpoint);
        if known.is_none() && self.0.len() + 1 < MAX_ENTRIES {
            self.0.push(Declines { endpoint: endpoint.into(), zone: zone.into(), ..Declines::default() });
        } else if known.is_none() && self.0.len() < MAX_ENTRIES {
            self.0.push(Declines::default());
        }
        let position = known.unwrap_or(self.0.len() - 1);
        let Some(entry) = self.0.get_mut(position) else { return };
        match cause {
            Cause::Overloaded => entry.overloaded += 1,
            Cause::Hanging => entry.hanging += 1,
            Cause::Failing | Cause::NoBetter => entry.failing += 1,
        }
    }

    pub(super) fn take(&mut self) -> Vec<Declines> {
        std::mem::take(&mut self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_endpoints_for_which_a_report_has_no_room_are_summed() {
        let mut counts = DeclineCounts::default();
        for number in (0..100).chain([0]) {
            counts.add(&format!("pod-{number}"), "a", Cause::Hanging);
            counts.add("idle", "a", Cause::NoBetter);
        }
        let entries = counts.take();
        let [first, .., rest] = &entries[..] else { panic!("{entries:?}") };
        assert_eq!((entries.len(), first.hanging, rest.hanging, rest.endpoint.as_str()), (MAX_ENTRIES, 2, 85, ""));
    }
}
