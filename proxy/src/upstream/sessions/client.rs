//! Who has sent the request of a session, as far as a proxy can tell.

/// The failures or slow responses of one client in a row that count. If a fault hits several clients at random, few of their
/// runs are longer.
const COUNTED_IN_A_ROW: u32 = 3;

/// The closest that a proxy gets to one user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Client {
    Caller(u64),
    Key(u64),
}

/// Whom a request stands for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sender {
    One(Client),
    /// Its key has never been served. One client can invent any number of such keys.
    Stranger,
    /// It has no key, like most requests of its service, and so stands for many clients.
    Many,
}

/// The client that has met a fault last, and how often since another client did.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Run(Option<(Client, u32)>);

impl Run {
    pub(super) fn add(&mut self, client: Client) {
        let earlier = self.0.filter(|(last, _)| *last == client).map_or(0, |(_, length)| length);
        self.0 = Some((client, earlier.saturating_add(1)));
    }

    /// Returns true if the last fault is the first of its run.
    pub(super) fn has_just_begun(self) -> bool {
        matches!(self.0, Some((_, 1)))
    }

    /// Returns true if the run is so short that its last fault counts.
    pub(super) fn is_short(self) -> bool {
        self.0.is_none_or(|(_, length)| length <= COUNTED_IN_A_ROW)
    }
}
