//! Reports a Namespace that asks for ambient mode while none of its pods is in the mesh. The compiler does not know
//! whether that mode is installed, so it goes by the pods.

use std::collections::BTreeMap;

use super::{
    finding::Kind,
    shared_sources::{SharedOutput, SharedSources},
};
use crate::resource::istio::metadata_keys::{DATAPLANE_MODE, asks_for_ambient};

pub(super) fn report(sources: &SharedSources<'_>, output: &mut SharedOutput) {
    let any_labels = BTreeMap::new();
    for located in sources.objects.shared().filter(|located| asks_for_ambient(&located.object)) {
        let mut pods = sources.workloads_with(&located.object.metadata.name, &any_labels).peekable();
        if pods.peek().is_some() && pods.all(|pod| pod.is_outside_mesh()) {
            let reason = "none of its pods is in the mesh, so no policy protects them; set the values ambient.enabled and \
                          ambient.istioLabels, or label the namespace istio-injection=enabled";
            let field = format!("metadata.labels[{DATAPLANE_MODE}]");
            output.findings.push(located.finding(Kind::Unsupported, field, reason.into()));
        }
    }
}
