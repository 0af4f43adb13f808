//! The routes of one host, prepared for requests.

use std::borrow::Cow;

use super::{
    head::{RequestHead, Source},
    index::{Index, Position},
};
use crate::{
    model::{HttpMatch, HttpRoute, SourceMatch},
    request::headers::Formats,
};

/// Routes in their order, with an index.
#[derive(Clone, Debug, Default)]
pub struct RouteTable {
    routes: Vec<HttpRoute>,
    index: Index,
    /// The different ports and workloads that routes are for.
    callers: Vec<(Option<u16>, SourceMatch)>,
    formats: Formats,
}

/// The route of a request.
#[derive(Clone, Copy, Debug)]
pub struct Matched<'a> {
    /// Its position in the table.
    pub index: usize,
    /// The route.
    pub route: &'a HttpRoute,
    /// The position of the first condition that the request meets. `None`: the route has none.
    pub rule: Option<usize>,
}

impl RouteTable {
    /// Indexes routes.
    #[must_use]
    pub fn new(routes: Vec<HttpRoute>) -> Self {
        let rules = routes.iter().flat_map(|route| &route.matches);
        let mut callers: Vec<_> = rules.map(|rule| (rule.port, rule.source.clone())).collect();
        callers.extend(routes.iter().find(|route| route.matches.is_empty()).map(|_| Default::default()));
        callers.sort_by_cached_key(|(port, source)| (*port, source.namespace.clone(), source.labels.clone()));
        callers.dedup();
        let of_routes = routes.iter().filter_map(|route| Some(&route.actions.as_ref()?.headers));
        let destinations = routes.iter().flat_map(|route| &route.destinations);
        let changes = of_routes.chain(destinations.filter_map(|to| to.headers.as_deref()));
        let formats = Formats::new(changes.flat_map(|changes| [&changes.request, &changes.response]));
        Self { index: Index::new(&routes), routes, callers, formats }
    }

    /// Returns the routes in their order.
    #[must_use]
    pub fn routes(&self) -> &[HttpRoute] {
        &self.routes
    }

    /// Returns the formats in the headers that the routes set.
    #[must_use]
    pub fn formats(&self) -> &Formats {
        &self.formats
    }

    /// Returns true if some route is for this port and workload. If none is, a sidecar sends requests to the service
    /// that was called, as in Istio.
    #[must_use]
    pub fn applies_to(&self, port: u16, source: Source<'_>) -> bool {
        self.callers.iter().any(|(own, condition)| own.is_none_or(|own| own == port) && source.meets(condition))
    }

    /// Returns the first route that matches.
    #[must_use]
    pub fn find(&self, request: &RequestHead<'_>) -> Option<Matched<'_>> {
        let is_met = |(index, rule): &Position| {
            self.routes.get(*index).is_some_and(|route| route.matches.get(*rule).is_none_or(|rule| request.meets(rule)))
        };
        let mut first = (usize::MAX, 0);
        self.index.candidates(request, |positions| {
            first = positions.iter().copied().take_while(|position| *position < first).find(is_met).unwrap_or(first);
        });
        let (index, rule) = first;
        let route = self.routes.get(index)?;
        Some(Matched { index, route, rule: (!route.matches.is_empty()).then_some(rule) })
    }
}

impl<'a> Matched<'a> {
    /// Returns the condition that the request meets.
    #[must_use]
    pub fn condition(&self) -> Option<&'a HttpMatch> {
        self.route.matches.get(self.rule?)
    }

    /// Returns the name for the access log: that of the route, and that of the condition after a dot.
    #[must_use]
    pub fn name(&self) -> Cow<'a, str> {
        match self.condition().filter(|rule| !rule.name.is_empty()) {
            Some(rule) => format!("{}.{}", self.route.name, rule.name).into(),
            None => self.route.name.as_str().into(),
        }
    }
}
