//! The order in which a request, a TCP connection or a UDP flow tries priorities, and what it does about a silent cluster.
//!
//! While another cluster can be reached, a silent one is left at once and postponed. When there is no other, the
//! request waits for its stream as a *last resort*. So a cluster that has only become slow fails nothing.

use std::time::Duration;

use isthmus_mesh::{
    name::ClusterName,
    request::priority::{Priority, PriorityList, Scope},
};

use super::{Restrictions, Target, attempt_error::Silence, wait_for_path::path_recovers};
use crate::{
    upstream::{connect::ConnectError, path::PathState},
    worker::Shared,
};

/// The shortest wait of a last resort. A `connectTimeout` may be meant for the round trips within a cluster.
const MIN_LAST_RESORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a priority is tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// It is the next one.
    First,
    /// It was silent, and all others have failed since.
    Postponed,
    /// The request waits on a suspect tunnel to this cluster, and another tunnel is said to be up. That tunnel may be
    /// in the same outage, so the request takes a new stream, whose answer proves the opposite.
    Resend,
    /// An endpoint has declined the request. That endpoint remains, so no silent cluster is waited for.
    Spill,
}

impl Silence {
    pub(crate) fn of(error: &ConnectError, waited: Duration, target: &Target<'_>) -> Option<Self> {
        match error {
            ConnectError::Overdue => Some(Self::Overdue),
            _ if !error.may_be_silence() => None,
            // The gateways give up somewhat before the timeout.
            _ if waited >= last_resort_timeout(target) / 2 => Some(Self::Lasting),
            _ => Some(Self::Brief),
        }
    }
}

/// Returns how long a last resort waits for its stream.
pub(super) fn last_resort_timeout(target: &Target<'_>) -> Duration {
    target.policy.connect_timeout.max(MIN_LAST_RESORT_TIMEOUT)
}

/// The priorities that are left to try.
pub(crate) struct PriorityOrder<'a> {
    shared: &'a Shared,
    list: &'a PriorityList,
    chosen: usize,
    /// How many of the chosen priority and its fallbacks have had their first turn.
    taken: usize,
    postponed: Vec<usize>,
    /// Why the current priority is tried.
    pub(super) turn: Turn,
    /// True if an overdue acknowledgement is a reason to use another priority. Otherwise the path has to be suspect.
    pub(super) moves_when_overdue: bool,
    /// True if only a lost path is a reason to use a priority that gets no traffic otherwise.
    avoids_standby: bool,
    has_waited_for_path: bool,
}

impl<'a> PriorityOrder<'a> {
    /// A request with a hash does not give up its affinity for what may be one lost packet.
    pub(crate) fn new(shared: &'a Shared, list: &'a PriorityList, chosen: usize, hash: Option<u64>) -> Self {
        Self {
            shared,
            list,
            chosen,
            taken: 0,
            postponed: vec![],
            turn: Turn::First,
            moves_when_overdue: hash.is_none(),
            avoids_standby: false,
            has_waited_for_path: false,
        }
    }

    /// A TCP connection stays where it is opened, long after a short outage has ended. So it waits for the cluster that an
    /// operator has put first.
    pub(super) fn for_connection(self, target: &Target<'_>) -> Self {
        Self { avoids_standby: target.state.decision.is_some_and(|decision| decision.is_ordered), ..self }
    }

    /// Returns an order with the same priorities left, which can be changed without changing this one.
    pub(super) fn fork(&self) -> Self {
        Self { taken: self.list.priorities().len(), postponed: self.remaining().collect(), ..*self }
    }

    /// Returns the order of a request that was declined. Only the targets are left, and they are [taken](Self::take) in turn.
    pub(super) fn of_spill(shared: &'a Shared, list: &'a PriorityList, targets: Vec<usize>) -> Self {
        let taken = list.priorities().len();
        Self { taken, postponed: targets, turn: Turn::Spill, ..Self::new(shared, list, 0, None) }
    }

    /// Returns the index of the next priority to try.
    pub(crate) fn advance(&mut self, restrictions: &Restrictions) -> Option<usize> {
        let Self { shared, list, chosen, .. } = *self;
        let cluster_of = |index: usize| match list.priorities().get(index).map(|priority| &priority.scope) {
            Some(Scope::Remote(cluster)) => cluster,
            _ => &shared.config.common.cluster,
        };
        std::iter::from_fn(|| self.next()).find(|index| restrictions.allow(list, chosen, *index, cluster_of(*index)))
    }

    /// Begins again, with this priority.
    pub(super) fn restart(&mut self, chosen: usize) {
        self.chosen = chosen;
        self.taken = 0;
        self.postponed.clear();
        self.turn = Turn::First;
    }

    /// Begins again if a path was missing and returns in time. A stall of this machine, or the restart of a gateway, makes
    /// all paths look lost for a moment. So a call waits for a path once before it gives up.
    pub(crate) async fn restart_with_new_path(&mut self) -> bool {
        let has_waited = std::mem::replace(&mut self.has_waited_for_path, true);
        let has_path = !has_waited && path_recovers(self.shared, self.list).await;
        if has_path {
            self.restart(self.chosen);
        }
        has_path
    }

    fn next(&mut self) -> Option<usize> {
        if let Some(index) = self.untried().next() {
            self.taken += 1;
            return Some(index);
        }
        self.turn = Turn::Postponed;
        let can_wait = |index: &usize| match self.list.priorities().get(*index).map(|priority| &priority.scope) {
            Some(Scope::Remote(cluster)) => self.shared.has_last_resort(cluster),
            _ => false,
        };
        let position = self.postponed.iter().position(can_wait)?;
        Some(self.postponed.remove(position))
    }

    /// Lets a silent priority be tried once more after all others.
    pub(crate) fn postpone(&mut self, index: usize) {
        if self.turn != Turn::Postponed {
            self.postponed.push(index);
        }
    }

    /// Takes a priority of a [fork](Self::fork) out of turn.
    pub(super) fn take(&mut self, index: usize) {
        self.postponed.retain(|other| *other != index);
    }

    /// Returns true if a new stream to the cluster is to be waited for, because there is nowhere else to go.
    pub(crate) fn is_last_resort(&self, cluster: &ClusterName) -> bool {
        match self.turn {
            Turn::First => self.reachable_besides(cluster).next().is_none(),
            Turn::Postponed => true,
            Turn::Resend | Turn::Spill => false,
        }
    }

    /// Returns the priority to use instead of a path to the cluster in this state. `None` means that the path is the
    /// best there is.
    pub(super) fn alternative_to(&self, cluster: &ClusterName, state: PathState) -> Option<usize> {
        let mut reachable = self.reachable_besides(cluster);
        let found = match state {
            PathState::Suspect | PathState::Lost => reachable.next(),
            // A cluster without a share was left on purpose, and a late packet is no reason to return to it.
            PathState::Overdue if self.moves_when_overdue => reachable.find(|(_, priority)| priority.share > 0.0),
            _ => None,
        };
        found.map(|(index, _)| index)
    }

    /// Returns the error with which a path in this state is left, if there is an alternative.
    pub(super) fn reason_to_leave(&self, cluster: &ClusterName, state: PathState) -> Option<ConnectError> {
        self.alternative_to(cluster, state)?;
        Some(if state == PathState::Overdue { ConnectError::Overdue } else { ConnectError::NoGateway })
    }

    /// Completes when all paths to the cluster are silent and there is an alternative. Whatever still waits for a
    /// stream has sent nothing, so it can move, whether it is safe or not.
    pub(crate) async fn wait_to_leave(&self, cluster: &ClusterName) -> ConnectError {
        self.shared.path_updates.wait_for(|| self.reason_to_leave(cluster, self.shared.path_state(cluster))).await
    }

    fn untried(&self) -> impl Iterator<Item = usize> + use<'a> {
        std::iter::once(self.chosen).chain(self.list.fallbacks(self.chosen)).skip(self.taken)
    }

    fn remaining(&self) -> impl Iterator<Item = usize> {
        self.untried().chain(self.postponed.iter().copied())
    }

    /// Returns the remaining priorities that are local, or in another cluster whose path is up.
    fn reachable_besides(&self, cluster: &ClusterName) -> impl Iterator<Item = (usize, &'a Priority)> {
        let avoids_standby = self.avoids_standby && self.shared.has_last_resort(cluster);
        let allowed = self.remaining().filter(move |index| !avoids_standby || self.list.traffic(*index) > 0.0);
        let priorities = allowed.filter_map(|index| Some((index, self.list.priorities().get(index)?)));
        priorities.filter(move |(_, priority)| match &priority.scope {
            Scope::Remote(other) => other != cluster && self.shared.path_state(other) == PathState::Up,
            _ => true,
        })
    }
}
