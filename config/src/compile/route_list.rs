//! Routes with the places where they were written, before their destinations are checked.

use isthmus_core::{
    model::{DestinationError, HttpRoute, StreamRoute, WeightedDestination},
    name::ServiceName,
};

use super::{
    finding::{Finding, Kind},
    references::{Location, Services, check_destination},
};

/// The routes for a host, in the order in which they are tried.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Routes {
    pub(super) http: Vec<(HttpRoute, Location)>,
    pub(super) streams: Vec<(StreamRoute, Location)>,
    /// If true, the share of a missing destination fails with 500. Otherwise the route's other destinations take it, and
    /// without any its requests fail with 503.
    pub(super) is_gateway_api: bool,
    /// True if they depend on delegate VirtualServices.
    pub(super) delegates: bool,
}

impl Routes {
    pub(super) fn locations(&self) -> impl Iterator<Item = &Location> {
        self.http.iter().map(|(_, at)| at).chain(self.streams.iter().map(|(_, at)| at))
    }

    /// Returns the services of all destinations and mirrors.
    pub(super) fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.destinations().map(|to| &to.service)
    }

    /// Returns all destinations, also those of mirrors.
    pub(super) fn destinations(&self) -> impl Iterator<Item = &WeightedDestination> {
        let http = self.http.iter().flat_map(|(route, _)| {
            let mirrors = route.actions.iter().flat_map(|actions| &actions.mirrors);
            route.destinations.iter().chain(mirrors.map(|mirror| &mirror.destination))
        });
        http.chain(self.streams.iter().flat_map(|(route, _)| &route.destinations))
    }

    /// Moves the finding for a VirtualService's rule to the field of a destination. A mirror has no index.
    fn at_destination(&self, finding: Finding, index: Option<usize>) -> Finding {
        let Some(index) = index.filter(|_| !self.is_gateway_api) else { return finding };
        let part = match finding.kind {
            Kind::NoPort => "port",
            Kind::NoSubset | Kind::NoEndpoints => "subset",
            _ => "host",
        };
        Finding { field: format!("{}.route[{index}].destination.{part}", finding.field), ..finding }
    }

    /// Checks all destinations for callers in a namespace. A route without a usable one stays: its requests fail, and do
    /// not fall through to the next route.
    pub(super) fn resolve(
        &self,
        services: &Services,
        caller: Option<&str>,
        findings: &mut Vec<Finding>,
    ) -> (Vec<HttpRoute>, Vec<StreamRoute>) {
        let status = if self.is_gateway_api { 500 } else { 503 };
        let mut check = |to: &mut WeightedDestination, at: &Location, index: Option<usize>| {
            if to.error.is_none()
                && let Err((kind, reason)) = check_destination(to, services, caller)
            {
                // The proxy knows the endpoints itself.
                to.error = (kind != Kind::NoEndpoints).then(|| DestinationError { status, reason: reason.clone() });
                if to.error.is_some() || to.weight > 0 {
                    findings.push(self.at_destination(at.finding(kind, reason), index));
                }
            }
            to.error.is_none()
        };
        let (mut http, mut streams) = (self.http.clone(), self.streams.clone());
        for (route, at) in &mut http {
            if let Some(actions) = &mut route.actions {
                actions.mirrors.retain_mut(|mirror| check(&mut mirror.destination, at, None));
            }
        }
        let of_streams = streams.iter_mut().map(|(route, at)| (&mut route.destinations, at));
        for (destinations, at) in http.iter_mut().map(|(route, at)| (&mut route.destinations, at)).chain(of_streams) {
            let mut has_usable = false;
            for (index, to) in destinations.iter_mut().enumerate() {
                has_usable |= check(to, at, Some(index)) && to.weight > 0;
            }
            if has_usable && !self.is_gateway_api {
                destinations.retain(|to| to.error.is_none());
            }
        }
        (http.into_iter().map(|(route, _)| route).collect(), streams.into_iter().map(|(route, _)| route).collect())
    }
}
