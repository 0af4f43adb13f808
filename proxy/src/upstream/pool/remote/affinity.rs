//! Selects the connection of a request with a hash.
//!
//! The policy's table decides ([`super::hash_table`]), unless the gateways do not list its members, as those of earlier
//! releases. A worker then keeps one HTTP/2 connection to each endpoint, learns the names from them, and ranks them by
//! rendezvous hashing, as such a gateway does. While an endpoint is missing, requests wait for the search, because any of
//! them may belong there.

use std::{rc::Rc, time::Duration};

use isthmus_mesh::{hash::rendezvous, model::HashTableKind, request::hash_table::Member};

use super::{
    ConnectionSet, RemoteConnection, SelectionContext,
    hash_table::{Connected, Lookup, Step, TableOpening},
};
use crate::clock::now;

/// Limit of the endpoints of a remote cluster over which hashes spread.
const MAX_ENDPOINTS: usize = 128;
/// Limit of the connections that one round of the search opens.
const MAX_OPENINGS: usize = 16;
/// Pause after a round that found no further endpoint.
const SEARCH_PAUSE: Duration = Duration::from_secs(2);

/// The search for the endpoints without a connection.
#[derive(Default)]
pub(super) struct Search {
    /// The number of endpoints with a connection when the last round began, and when that was.
    last_round: Option<(usize, Duration)>,
    /// True if a round found nothing. Requests do not wait for further ones.
    is_fruitless: bool,
}

/// The connection for a request, and further ones to open.
pub(crate) struct HashSelection {
    /// `None`: wait for a connection that is being opened.
    pub(crate) connection: Option<Rc<RemoteConnection>>,
    /// For each connection to open, the endpoints that it should avoid.
    pub(crate) open_avoiding: Vec<Vec<String>>,
    /// The connections to open for the hash table.
    pub(crate) open_for_table: Vec<TableOpening>,
}

impl ConnectionSet {
    pub(super) fn select_by_hash(
        &mut self,
        hash: u64,
        table: Option<HashTableKind>,
        may_wait: bool,
        context: &SelectionContext<'_>,
    ) -> HashSelection {
        let Some(kind) = table else { return self.select_by_rendezvous(hash, may_wait, context) };
        let find = |seed| self.connections.iter().find(|connection| connection.seed == seed);
        let tried: Vec<_> = context.tried.iter().map(|stats| Member::seed_of(&stats.upstream)).collect();
        let lookup = Lookup {
            hash,
            kind,
            usable_endpoints: context.usable_endpoints,
            may_wait,
            has_connections: !self.connections.is_empty(),
            tried: &tried,
            connection_to: &|seed| find(seed).map(|connection| Connected::of(connection, context)),
        };
        let (step, open_for_table) = self.table.select(&lookup, now());
        self.opening += open_for_table.len();
        let connection = match step {
            Step::Use(seed) => find(seed).cloned(),
            Step::Wait => None,
            Step::WithoutTable => {
                return HashSelection { open_for_table, ..self.select_by_rendezvous(hash, may_wait, context) };
            }
        };
        HashSelection { connection, open_avoiding: vec![], open_for_table }
    }

    fn select_by_rendezvous(&mut self, hash: u64, may_wait: bool, context: &SelectionContext<'_>) -> HashSelection {
        let wanted = (context.usable_endpoints as usize).clamp(1, MAX_ENDPOINTS);
        let open_avoiding = if self.opening == 0 { self.next_round(wanted) } else { vec![] };
        self.opening += open_avoiding.len();
        let waits = may_wait && self.connections.len() < wanted && !self.search.is_fruitless;
        let best = self.connections.iter().max_by_key(|connection| {
            let stats = &connection.endpoint_stats;
            (context.is_unaffected(connection), context.is_suitable(stats), rendezvous(hash, &stats.upstream))
        });
        HashSelection { connection: best.filter(|_| !waits).cloned(), open_avoiding, open_for_table: vec![] }
    }

    /// A connection that is about to go counts as missing, and serves until another one replaces it.
    fn next_round(&mut self, wanted: usize) -> Vec<Vec<String>> {
        let lasting = self.connections.iter().filter(|connection| connection.is_path_up() && !connection.is_old());
        let found = lasting.clone().count();
        if found >= wanted {
            self.search = Search::default();
            return vec![];
        }
        let in_vain = self.search.last_round.filter(|(before, _)| *before == found && !self.connections.is_empty());
        self.search.is_fruitless = in_vain.is_some();
        if in_vain.is_some_and(|(_, began)| now() < began + SEARCH_PAUSE) {
            return vec![];
        }
        self.search.last_round = Some((found, now()));
        let avoid = lasting.map(|connection| connection.endpoint_stats.upstream.to_string()).collect();
        vec![avoid; (wanted - found).min(MAX_OPENINGS)]
    }
}
