//! Selects the connection of a request with a hash by the same table as clients in the serving cluster.
//!
//! Clusters publish no names of endpoints, so the remote gateway lists the members of the table when it accepts a
//! connection. A worker builds the table from the last list, and opens one HTTP/2 connection to a member when the first
//! request belongs there.

use std::{collections::HashMap, rc::Rc, time::Duration};

use isthmus_mesh::{
    model::HashTableKind,
    request::hash_table::{HashTable, MAX_LISTED_MEMBERS, Member},
};
use isthmus_wire::tunnel::HashMembers;

use super::{RemoteConnection, SelectionContext};

/// A list in use is renewed at this age, because endpoints can change while their number stays the same.
const LIST_LIFETIME: Duration = Duration::from_secs(10);
/// Pause before a connection is opened again in the background, to the same member or for a new list.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The keys of a member go to others after so many failures to connect. One failure is often that of a gateway.
const MAX_FAILURES: u8 = 2;

/// A connection to open, whose answer also lists the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TableOpening {
    /// The seed of the member. `None`: the remote gateway picks one by the hash.
    pub(crate) member: Option<u64>,
    pub(crate) hash: u64,
    pub(crate) kind: HashTableKind,
    /// The endpoints that the cluster had published when the list was asked for.
    usable_endpoints: u32,
}

/// What a request does.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// It takes the connection to the member with this seed.
    Use(u64),
    /// It waits for a connection that is being opened.
    Wait,
    /// It does without a table: the gateway lists no members, or none of them is left to wait for.
    WithoutTable,
}

/// A request with a hash, and what its worker has.
pub(super) struct Lookup<'a> {
    pub(super) hash: u64,
    pub(super) kind: HashTableKind,
    pub(super) usable_endpoints: u32,
    pub(super) may_wait: bool,
    pub(super) has_connections: bool,
    /// The seeds of the members that have failed the request.
    pub(super) tried: &'a [u64],
    /// Describes the connection to the member with a seed, if there is one.
    pub(super) connection_to: &'a dyn Fn(u64) -> Option<Connected>,
}

/// The connection to a member.
#[derive(Clone, Copy)]
pub(super) struct Connected {
    /// False if its endpoint is ejected or has failed the request.
    is_suitable: bool,
    /// False if it is old or its path drains. It serves until another one replaces it.
    is_lasting: bool,
}

impl Connected {
    pub(super) fn of(connection: &Rc<RemoteConnection>, context: &SelectionContext<'_>) -> Self {
        Self {
            is_suitable: context.is_suitable(&connection.endpoint_stats),
            is_lasting: connection.is_path_up() && !connection.is_old(),
        }
    }
}

/// The table of a remote cluster, as far as a worker knows it. Time is an argument.
#[derive(Default)]
pub(super) struct RemoteTable {
    list: Option<List>,
    /// When a connection was last opened to renew the list.
    renewed_at: Option<Duration>,
    /// When a connection for whose list requests waited could not be opened.
    list_failed_at: Option<Duration>,
    /// What each connection that is being opened is for.
    opening: Vec<Option<u64>>,
    /// By seed, and only of members of the list.
    failures: HashMap<u64, Failures>,
}

struct List {
    /// Empty if the gateway has listed none.
    members: Vec<Member>,
    table: HashTable,
    kind: HashTableKind,
    usable_endpoints: u32,
    received_at: Duration,
}

#[derive(Clone, Copy, Default)]
struct Failures {
    count: u8,
    last_at: Duration,
}

impl RemoteTable {
    /// Returns what the request does, and the connections to open. Each must end in [`Self::finish`].
    pub(super) fn select(&mut self, lookup: &Lookup<'_>, now: Duration) -> (Step, Vec<TableOpening>) {
        let Lookup { hash, kind, usable_endpoints, .. } = *lookup;
        let mut openings = vec![];
        let mut open = |member, hash| openings.push(TableOpening { member, hash, kind, usable_endpoints });
        let step = if lookup.may_wait && self.needs_list(lookup, now) {
            if self.opening.is_empty() {
                open(None, hash);
                if !lookup.has_connections {
                    // What has failed until now was probably the path, and no member.
                    self.failures.clear();
                    // The endpoint of this hash may be one that completes no handshake, and any other gives the list too.
                    if usable_endpoints > 1 {
                        open(None, !hash);
                    }
                }
            }
            Step::Wait
        } else {
            self.select_member(lookup, &mut open, now)
        };
        self.opening.extend(openings.iter().map(|opening| opening.member));
        (step, openings)
    }

    /// Returns true if requests wait for a new list. If none can be had, they use the connections that there are.
    fn needs_list(&self, lookup: &Lookup<'_>, now: Duration) -> bool {
        let is_current = |list: &List| list.kind == lookup.kind && list.usable_endpoints == lookup.usable_endpoints;
        let has_failed = self.opening.is_empty() && self.list_failed_at.is_some_and(|at| now < at + RETRY_PAUSE);
        !lookup.has_connections || !self.list.as_ref().is_some_and(is_current) && !has_failed
    }

    fn select_member(&mut self, lookup: &Lookup<'_>, open: &mut impl FnMut(Option<u64>, u64), now: Duration) -> Step {
        let Some(list) = &self.list else { return Step::WithoutTable };
        let connection_to = lookup.connection_to;
        let failures = |seed: u64| self.failures.get(&seed).filter(|last| now < last.last_at + LIST_LIFETIME);
        let is_due = |seed: u64| {
            !self.opening.contains(&Some(seed)) && failures(seed).is_none_or(|last| now >= last.last_at + RETRY_PAUSE)
        };
        let is_available = |seed: u64| match connection_to(seed) {
            Some(connected) => connected.is_suitable,
            None => {
                let has_failed = failures(seed).is_some_and(|last| last.count >= MAX_FAILURES);
                lookup.may_wait && !has_failed && !lookup.tried.contains(&seed)
            }
        };
        let usual = list.find(lookup.hash, |_| true);
        let owner = usual.filter(|seed| is_available(*seed)).or_else(|| {
            let available: Vec<_> = list.members.iter().map(|member| is_available(member.seed)).collect();
            list.find(lookup.hash, |index| available.get(index) == Some(&true))
        });
        // The keys of a member return by themselves, once a connection to it succeeds.
        if let Some(seed) = usual.filter(|seed| owner != usual && connection_to(*seed).is_none() && is_due(*seed)) {
            open(Some(seed), lookup.hash);
        }
        let wants_list = now >= list.received_at + LIST_LIFETIME
            && self.opening.is_empty()
            && self.renewed_at.is_none_or(|at| now >= at + RETRY_PAUSE);
        match owner.map(|seed| (seed, connection_to(seed))) {
            Some((seed, None)) => {
                if !self.opening.contains(&Some(seed)) {
                    open(Some(seed), lookup.hash);
                }
                Step::Wait
            }
            Some((seed, Some(connected))) if !connected.is_lasting && is_due(seed) => {
                open(Some(seed), lookup.hash);
                Step::Use(seed)
            }
            _ => {
                if wants_list {
                    self.renewed_at = Some(now);
                    open(owner, lookup.hash);
                }
                owner.map_or(Step::WithoutTable, Step::Use)
            }
        }
    }

    /// Records the end of an opening: the seed of the endpoint that it has reached and the gateway's list, or a failure.
    pub(super) fn finish(&mut self, opening: TableOpening, reached: Option<(u64, HashMembers)>, now: Duration) {
        if let Some(index) = self.opening.iter().position(|member| *member == opening.member) {
            self.opening.swap_remove(index);
        }
        if let Some(wanted) = opening.member {
            let failures = self.failures.entry(wanted).or_default();
            // A gateway that picks another endpoint has found this one unusable, so asking again would not help.
            failures.count = if reached.is_some() { MAX_FAILURES } else { failures.count.saturating_add(1) };
            failures.last_at = now;
        }
        let Some((seed, listed)) = reached else {
            if opening.member.is_none() {
                self.list_failed_at = Some(now);
            }
            return;
        };
        self.failures.remove(&seed);
        let members = listed.seeds.into_iter().zip(listed.weights).map(|(seed, weight)| Member { seed, weight });
        let members: Vec<_> = members.take(MAX_LISTED_MEMBERS).collect();
        let TableOpening { kind, usable_endpoints, .. } = opening;
        let table = match self.list.take().filter(|list| list.kind == kind && list.members == members) {
            Some(same) => same.table,
            None => HashTable::of_members(kind, members.iter().copied()),
        };
        self.failures.retain(|seed, _| members.iter().any(|member| member.seed == *seed));
        self.list = Some(List { members, table, kind, usable_endpoints, received_at: now });
    }
}

impl List {
    /// Returns the seed of the member for a hash, among those whose index is accepted.
    fn find(&self, hash: u64, accepted: impl Fn(usize) -> bool) -> Option<u64> {
        Some(self.members.get(self.table.find(hash, accepted)?)?.seed)
    }
}

#[cfg(test)]
mod tests;
