//! Routes with the places where they were written, before their destinations are checked.

use isthmus_mesh::{
    model::{HttpRoute, StreamRoute, WeightedDestination},
    name::ServiceName,
};

use crate::compile::inputs::location::Location;

/// The routes for a host, in the order in which they are tried.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Routes {
    pub(crate) http: Vec<(HttpRoute, Location)>,
    pub(crate) streams: Vec<(StreamRoute, Location)>,
    /// If true, the share of a missing destination fails with 500. Otherwise the route's other destinations take it, and
    /// without any its requests fail with 503.
    pub(crate) is_gateway_api: bool,
    /// True if they depend on delegate VirtualServices.
    pub(crate) delegates: bool,
}

impl Routes {
    pub(crate) fn locations(&self) -> impl Iterator<Item = &Location> {
        self.http.iter().map(|(_, at)| at).chain(self.streams.iter().map(|(_, at)| at))
    }

    /// Returns the services of all destinations and mirrors.
    pub(crate) fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.destinations().map(|to| &to.service)
    }

    /// Returns all destinations, also those of mirrors.
    pub(crate) fn destinations(&self) -> impl Iterator<Item = &WeightedDestination> {
        let http = self.http.iter().flat_map(|(route, _)| {
            let mirrors = route.actions.iter().flat_map(|actions| &actions.mirrors);
            route.destinations.iter().chain(mirrors.map(|mirror| &mirror.destination))
        });
        http.chain(self.streams.iter().flat_map(|(route, _)| &route.destinations))
    }
}
