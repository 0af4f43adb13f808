//! The status of a Gateway of the class `istio-waypoint`. It gets no proxies and no address.

use crate::{
    compile::{
        finding::Kind,
        gateway_api::{
            catalog::Catalog,
            problem::{Problem, Report, accepted, resolved_refs},
            status::{CONTROLLER, Condition, GatewayStatus, ListenerStatus, PROGRAMMED, Status},
        },
        inputs::located::Located,
    },
    resource::{
        gateway_api::gateway::{GatewaySpec, Infrastructure},
        istio::waypoint::{CLASS, PROTOCOL},
    },
};

const IN_PLACE: &str = "no proxy is deployed; the workloads that are bound to it enforce its policies themselves";

/// Returns true if the mesh writes the status of waypoints, because no other controller has their class.
pub(super) fn is_served(catalog: &Catalog<'_>) -> bool {
    catalog.class(CLASS).is_none_or(|class| class.controller_name == CONTROLLER)
}

pub(super) fn report(located: &Located, spec: &GatewaySpec, catalog: &Catalog<'_>, report: &mut Report) {
    if !is_served(catalog) {
        let message = format!(
            "the GatewayClass {CLASS} belongs to another controller, which writes the status; the workloads of this mesh \
             that are bound to the waypoint enforce its policies all the same. Delete the class once Istio is gone"
        );
        report.add(located, [&Problem::new(Kind::Unsupported, "Pending", "spec.gatewayClassName", message)]);
        return;
    }
    let unused = [
        (!spec.addresses.is_empty(), "spec.addresses"),
        (spec.infrastructure != Infrastructure::default(), "spec.infrastructure"),
    ];
    let unused = unused.into_iter().filter(|(is_set, _)| *is_set);
    let mut warnings: Vec<_> = unused.map(|(_, field)| Problem::unsupported(field, IN_PLACE)).collect();
    let programmed = Condition::new(PROGRAMMED, true, PROGRAMMED, IN_PLACE);
    let mut listeners = vec![];
    for (index, listener) in spec.listeners.iter().enumerate() {
        let conditions = if listener.protocol == PROTOCOL {
            vec![accepted(&[], &[]), resolved_refs(&[]), programmed.clone()]
        } else {
            let field = format!("spec.listeners[{index}].protocol");
            let message =
                format!("nothing listens for a waypoint; only allowedRoutes of its {PROTOCOL} listener count");
            let problem = Problem::new(Kind::Unsupported, "UnsupportedProtocol", &field, message);
            let rejected = accepted(std::slice::from_ref(&problem), &[]);
            warnings.push(problem);
            vec![rejected, resolved_refs(&[]), super::listener::programmed(false)]
        };
        let name = listener.name.clone();
        listeners.push(ListenerStatus { name, supported_kinds: vec![], attached_routes: 0, conditions });
    }
    report.add(located, &warnings);
    let status =
        GatewayStatus { conditions: vec![accepted(&[], &warnings), programmed], listeners, ..Default::default() };
    report.set_status(located, Status::Waypoint(status.into()));
}

/// Returns why a route cannot have a waypoint as its parent.
pub(super) fn as_parent(field: &str) -> Problem {
    let message = "the Gateway is a waypoint, and clients apply only the routes of the Service that they call; name each \
                   Service as a parent";
    Problem::invalid("NotAllowedByListeners", field, message).unlike_istio()
}
