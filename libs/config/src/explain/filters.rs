//! The rate limits and other filters of a proxy that apply to a request.

use isthmus_mesh::{
    model::{
        Resource,
        filter::{Action, Direction, Filter, Filters},
    },
    request::{
        filter::{Arrival, Call, RouteId},
        route::RequestHead,
    },
};

use super::view::ProxyView;

/// Returns the filters for a request. `service` is the host that was called, or `None` at an ingress.
pub(super) fn applicable<'a>(
    view: &'a ProxyView,
    service: Option<&str>,
    gateway: Option<&str>,
    head: RequestHead<'_>,
    route: RouteId<'_>,
) -> Vec<&'a Filter> {
    let direction = if service.is_some() { Direction::Outbound } else { Direction::Ingress };
    let RequestHead { scheme, port, source, .. } = head;
    let arrival = Arrival { direction, service, scheme, port, target_port: port, caller: None, client: None, gateway };
    let of_namespace = |namespace| match view.resource(&Filters::key(namespace)) {
        Some(Resource::Filters(all)) => all.current().collect(),
        _ => vec![],
    };
    let applies = |filter: &&Filter| {
        filter.directions.contains(&direction)
            && !filter.action.is_of_connections()
            && filter.labels.iter().all(|(name, value)| source.labels.get(name) == Some(value))
            && Call { head, arrival, route }.meets(&filter.conditions)
    };
    [None, Some(source.namespace)].into_iter().flat_map(of_namespace).filter(applies).collect()
}

pub(super) fn describe(action: &Action) -> String {
    match action {
        Action::Limit(limit) => {
            let place = if limit.sharing.is_some() { "in the cluster" } else { "at this proxy" };
            format!("allows {} requests in {:?} {place}", limit.bucket.requests, limit.bucket.period)
        }
        Action::LocalLimit(_) => "sets a local rate limit".into(),
        Action::GlobalLimit(_) => "sets a global rate limit".into(),
        Action::Describe(_) => "describes the request to rate limits".into(),
        Action::GrpcWeb => "translates a call in gRPC-Web to gRPC".into(),
        Action::RequestHeaders(_) => "changes headers of the request".into(),
        Action::ResponseHeaders(_) => "changes headers of the response".into(),
        Action::Respond(response) => format!("answers with {}", response.status),
        Action::MapReply(_) => "changes the proxy's own responses".into(),
        Action::Authorize(own) => {
            let (host, port) = own.authorizer.address();
            format!("asks the authorizer {host}:{port}, as the filter {}", own.name)
        }
        Action::Compress(own) => {
            format!("compresses the response with {}, as the filter {}", own.coding.token(), own.name)
        }
        Action::Decompress(own) => format!("decompresses {}, as the filter {}", own.coding.token(), own.name),
        Action::Authenticate(own) => format!("verifies the tokens that it requires, as the filter {}", own.name),
        Action::RouteRequirement(own) => match &own.requirement {
            Some(requirement) => format!("gives the filter {} the requirement {requirement}", own.name),
            None => format!("makes the filter {} require no token", own.name),
        },
        Action::Script(own) => format!("runs a Lua script, as the filter {}", own.name),
        Action::RouteScript(own) => format!("gives the filter {} the script or context of this route", own.name),
        Action::Cluster(own) => format!("lets scripts call {}:{} as {}", own.host, own.port, own.name),
        Action::Switch(switch) => {
            format!("turns the filter {} {}", switch.name, if switch.is_enabled { "on" } else { "off" })
        }
        Action::RequestId { .. } => "gives the request an ID".into(),
        Action::AccessLog { log, .. } => format!("writes an access log to {}", log.file.path),
        Action::Connection { .. } | Action::Protocol { .. } => "changes settings of the connection".into(),
    }
}
