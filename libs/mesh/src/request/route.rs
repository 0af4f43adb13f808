//! Selects the route of a request or a connection, and one of its destinations. The first route that matches wins, as in
//! Istio's VirtualService.
//!
//! | module | purpose |
//! | --- | --- |
//! | `head` | a request, and the conditions that it meets |
//! | `table`, `index` | finds its route without trying all |
//! | `hosts` | finds the routes of a host name |
//! | `rewrite` | the new path of a request, and the location of a redirect |
//! | `cors` | the headers of cross-origin requests |
//! | `stream` | the route of a connection |

pub mod cors;
mod head;
mod hosts;
mod index;
mod rewrite;
mod stream;
mod table;

pub use self::{
    head::{Fields, RequestHead, Source, split_authority},
    hosts::HostTable,
    rewrite::shadow_authority,
    stream::{Connection, find_stream, needs_server_name},
    table::{Matched, RouteTable},
};
use crate::model::{Service, WeightedDestination};

/// Picks a destination by weight. If all weights are 0, it returns the first.
#[must_use]
pub fn pick_destination(destinations: &[WeightedDestination], random: u64) -> Option<&WeightedDestination> {
    let total: u128 = destinations.iter().map(|destination| u128::from(destination.weight)).sum();
    let mut remaining = (u128::from(random) * total) >> 64;
    for destination in destinations {
        let Some(rest) = remaining.checked_sub(destination.weight.into()) else { return Some(destination) };
        remaining = rest;
    }
    destinations.first()
}

/// Returns true for `percent` of all random numbers.
#[must_use]
pub fn is_sampled(percent: f64, random: u32) -> bool {
    f64::from(random) < percent / 100.0 * (f64::from(u32::MAX) + 1.0)
}

/// Returns the port of `service` that a destination leads to, for a client that connected to the port `called`.
///
/// # Errors
/// Names the ports of the service if it lacks that one.
pub fn destination_port(to: &WeightedDestination, service: &Service, called: u16) -> Result<u16, String> {
    let port = match (to.port, service.ports.as_slice()) {
        (None, [only]) if service.target_of_added(called).is_none() => only.port,
        (port, _) => port.unwrap_or(called),
    };
    service.missing_port(port).map_or(Ok(port), Err)
}

#[cfg(test)]
mod tests;
