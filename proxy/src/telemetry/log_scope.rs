//! The listeners whose requests or connections are in the access log of an EnvoyFilter.

use isthmus_mesh::{
    model::filter::{Action, Direction, Filter},
    request::filter::selects_connection,
    telemetry::effective::Log,
};

use super::record::Record;

/// What the patch of a log matches.
pub(super) struct LogScope {
    filter: Filter,
    direction: Direction,
    is_for_tcp: bool,
}

impl LogScope {
    /// Returns the log that a filter adds for a direction, with its scope.
    pub(super) fn of(filter: &Filter, direction: Direction) -> Option<(Log, Self)> {
        let Action::AccessLog { log, .. } = &filter.action else { return None };
        let scope = || Self { filter: filter.clone(), direction, is_for_tcp: log.is_for_tcp };
        filter.directions.contains(&direction).then(|| (log.to_log(), scope()))
    }

    pub(super) fn includes(&self, record: &Record) -> bool {
        let downstream = record.details.downstream.as_deref();
        let listening = downstream.and_then(|downstream| downstream.local_port()).unwrap_or_default();
        let named = match (self.direction, listening) {
            // The record of an ingress has the port of the destination, and not that of the Gateway.
            (Direction::Ingress, 8080 | 8443) => listening - 8000,
            (Direction::Ingress, _) => listening,
            _ => record.details.port.get(),
        };
        let server_name = downstream.map_or("", |downstream| &downstream.server_name);
        self.is_for_tcp == (record.protocol == "tcp")
            && selects_connection(&self.filter, &[listening, named], server_name)
    }
}
