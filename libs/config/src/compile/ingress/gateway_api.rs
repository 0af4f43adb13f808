//! Compiles each Gateway of the Gateway API to an ingress, and every object of that API to its status.
//!
//! ```text
//! a route ───► backends, mesh, attachment ─► attachments ─┐
//! a Gateway ─► gateway, listener, listener_set ───────────┴─► server: Ingress, Credentials
//! ```

mod attachment;
mod backend_tls_status;
mod backends;
mod gateway;
mod listener;
mod listener_set;
mod mesh;
mod parameters;
mod proxies;
mod server;
mod waypoint;

use self::gateway::Gateway;
pub use crate::compile::gateway_api::status;
use crate::{
    compile::{
        attachments::Attachments,
        gateway_api::{
            catalog::{Catalog, spec_of},
            listener_sets,
            problem::Report,
            route,
        },
        inputs::located::Located,
        shared_listener::Overruled,
        shared_sources::{SharedOutput, SharedSources},
    },
    resource::{gateway_api::Spec, istio::waypoint::is_class as is_waypoint_class},
};

pub(super) fn compile_route(sources: &SharedSources<'_>, located: &Located, output: &mut SharedOutput) {
    let Some(route) = route::Source::new(located) else { return };
    let mut report = Report::default();
    output.attachments = attachment::attach(sources, route, &mut report);
    output.findings = report.findings;
    output.statuses = report.statuses;
}

/// Compiles an object that is no route.
pub(super) fn compile(
    sources: &SharedSources<'_>,
    located: &Located,
    attachments: &Attachments,
    overruled: &[Overruled],
    output: &mut SharedOutput,
) {
    let catalog = Catalog::new(&sources.reader);
    let mut report = Report::default();
    match spec_of(&located.object) {
        // Its Gateway compiles it, and reports its status.
        _ if let Some(set) = listener_sets::Source::new(located) => {
            listener_set::check_parent(set, &catalog, &mut report)
        }
        Some(Spec::Class(class)) => gateway::report_class(located, class, &mut report),
        Some(Spec::Gateway(spec)) if is_waypoint_class(&spec.gateway_class_name) => {
            waypoint::report(located, spec, &catalog, &mut report);
        }
        Some(Spec::Gateway(spec)) => {
            if let Some(mut gateway) = Gateway::new(located, spec, sources, &catalog, &mut report) {
                output.shared_listeners = gateway.shared_listeners();
                gateway.give_way(overruled);
                output.resources =
                    server::resources(&gateway, attachments, sources.objects.named(), &mut report.findings);
                gateway.report(attachments, &mut report);
            }
        }
        Some(Spec::BackendTls(policy)) => {
            backend_tls_status::report(located, policy, sources, attachments, &mut report)
        }
        Some(Spec::Route(..) | Spec::Grant(_)) | None => {}
    }
    output.findings = report.findings;
    output.statuses = report.statuses;
}
