//! Fetches all findings of a cluster whose summary has room for only some, so that one control plane can answer for the mesh.

use isthmus_mesh::readiness::Finding;

use super::protocol::{Request, encoded_size};

/// The average size of a finding, above which a list is refused.
const MAX_FINDING_BYTES: usize = 2 << 10;

/// The list of findings that a summary announces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Listing {
    pub(super) digest: u64,
    pub(super) count: usize,
}

/// The pages of a list that have arrived.
pub(super) struct Download {
    pub(super) listing: Listing,
    pub(super) findings: Vec<Finding>,
    bytes: usize,
}

impl Download {
    pub(super) fn new(listing: Listing) -> Self {
        Self { listing, findings: vec![], bytes: 0 }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.findings.len() == self.listing.count
    }

    pub(super) fn next_request(&self) -> Option<Request> {
        (!self.is_complete()).then_some(Request::Findings { offset: self.findings.len() })
    }

    /// Returns false if the page does not continue the list.
    pub(super) fn add(&mut self, digest: u64, offset: usize, page: Vec<Finding>) -> bool {
        let bytes = self.bytes.saturating_add(encoded_size(&page));
        let continues = digest == self.listing.digest && offset == self.findings.len() && !page.is_empty();
        let fits = offset + page.len() <= self.listing.count && bytes / MAX_FINDING_BYTES <= self.listing.count;
        if continues && fits {
            self.bytes = bytes;
            self.findings.extend(page);
        }
        continues && fits
    }
}
