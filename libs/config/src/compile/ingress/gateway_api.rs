//! Compiles the Gateway API: each Gateway to an ingress, routes that are attached to a Service to the routes of that
//! service, and every object to its status.
//!
//! ```text
//! catalog: classes, grants, certificates ─► gateway, listener ─┐
//! route: matches, filters, backend ─────────► attachment ──────┴─► server: Ingress, Credentials
//!                          └────────────────► mesh: routes of a Service
//! backend_tls: a subset of the Service, which the routes of Gateways lead to
//! ```

mod attachment;
pub(super) mod backend_tls_status;
mod gateway;
mod listener;
pub(super) mod mesh;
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
