//! Finds delegates that route nothing.

use std::collections::BTreeSet;

use super::{
    finding::Kind,
    shared_sources::{SharedOutput, SharedSources},
};
use crate::resource::Body;

/// Reports the VirtualServices without hosts that no other one delegates to.
pub(crate) fn report_unused(sources: &SharedSources<'_>, output: &mut SharedOutput) {
    let mut used = BTreeSet::new();
    for located in sources.objects.shared() {
        let Body::VirtualService(spec) = &located.object.body else { continue };
        used.extend(spec.delegates().map(|to| to.full_name(located.namespace())));
    }
    let reason = "it names no host, and no VirtualService delegates to it; name the service whose requests it routes";
    let unused = sources.objects.delegates().iter().filter(|(name, _)| !used.contains(*name));
    output
        .findings
        .extend(unused.map(|(_, located)| located.finding(Kind::FullyInvalid, "spec.hosts", reason.into()).advice()));
}
