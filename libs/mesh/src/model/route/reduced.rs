//! The basic form of a route, as the resource of a service has it: conditions on path, method, headers and port, weights,
//! timeouts and a number of retries. Every gateway and proxy parses that resource, so it has no regular expression to compile.

use super::{HttpMatch, HttpRoute, Retries, StringMatch, WeightedDestination};

impl HttpRoute {
    /// Returns the route without its actions, and without the conditions that the basic form lacks. `None` if no
    /// condition is left. A redirect or direct response has no destination, so its requests fail.
    #[must_use]
    pub fn reduced(&self) -> Option<Self> {
        let matches: Vec<_> = self.matches.iter().filter_map(reduce_match).collect();
        let usable = self.destinations.iter().filter(|to| to.error.is_none() && to.service.is_kubernetes());
        let Retries { attempts, per_try_timeout, .. } = self.retries;
        (self.matches.is_empty() || !matches.is_empty()).then(|| Self {
            name: self.name.clone(),
            matches,
            destinations: usable
                .map(|to| WeightedDestination {
                    scope: None,
                    headers: None,
                    part_of: None,
                    is_stable_part: false,
                    ..to.clone()
                })
                .collect(),
            timeout: self.timeout,
            retries: Retries { attempts, per_try_timeout, ..Retries::DEFAULT },
            ..Self::default()
        })
    }
}

fn reduce_match(condition: &HttpMatch) -> Option<HttpMatch> {
    let HttpMatch { uri, method, headers, port, name, .. } = condition.clone();
    let is_known = |text: &StringMatch| matches!(text, StringMatch::Exact(_) | StringMatch::Prefix(_));
    let are_known = uri.iter().chain(&method).chain(headers.values()).all(is_known);
    let known = HttpMatch { uri, method, headers, port, name, ..HttpMatch::default() };
    (are_known && known == *condition).then(|| HttpMatch { name: String::new(), ..known })
}
