//! Compiles each Gateway of the Gateway API to an ingress, and every object of that API to its status.
//!
//! ```text
//! classes, grants, certificates ─► gateway, listener ──────────┐
//! translated routes ─────────────► backends, mesh, attachment ─┴─► server: Ingress, Credentials
//! ```

mod attachment;
mod backend_tls_status;
mod backends;
mod gateway;
mod listener;
mod mesh;
mod parameters;
mod proxies;
mod server;
mod waypoint;

use std::sync::Arc;

use self::{attachment::Attachments, gateway::Gateway};
pub use crate::compile::gateway_api::status;
use crate::{
    compile::{
        gateway_api::{catalog::Catalog, problem::Report, route},
        shared_sources::{SharedOutput, SharedSources},
    },
    resource::{gateway_api::Spec, istio::waypoint::CLASS as WAYPOINT_CLASS},
};

pub(in crate::compile) fn compile(sources: &SharedSources<'_>, output: &mut SharedOutput) {
    let catalog = Catalog::new(sources.objects);
    let (mut report, mut attachments) = (Report::default(), Attachments::new(sources, &catalog));
    for (located, spec) in &catalog.objects {
        match spec {
            Spec::Class(class) => gateway::report_class(located, class, &mut report),
            Spec::Gateway(spec) if spec.gateway_class_name == WAYPOINT_CLASS => {
                waypoint::report(located, spec, &catalog, &mut report);
                attachments.add_waypoint(located);
            }
            Spec::Gateway(spec) => {
                attachments.add_gateway(located, Gateway::new(located, spec, (sources, &catalog), &mut report))
            }
            _ => {}
        }
    }
    for route in catalog.objects.iter().filter_map(|(located, _)| route::Source::new(located)) {
        attachments.add_route(route, &mut report);
    }
    for (located, spec) in &catalog.objects {
        if let Spec::BackendTls(policy) = spec {
            backend_tls_status::report(located, policy, sources, &attachments.callers, &mut report);
        }
    }
    for gateway in attachments.into_gateways() {
        output.resources.extend(server::resources(&gateway));
        gateway.report(&mut report);
    }
    output.findings = report.findings;
    output.gateway_statuses = Some(Arc::new(report.statuses));
}
