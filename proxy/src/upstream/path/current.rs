//! The way that an inner connection takes now. It changes when the connection moves.

use std::{cell::RefCell, net::SocketAddr, rc::Rc};

use isthmus_mesh::name::ClusterName;
use isthmus_wire::tunnel::Accept;

use super::{PathChange, PathState, PathUpdates, PathWatch};

/// The local gateway and the tunnel of one leg.
pub(crate) struct LegPath {
    gateway: SocketAddr,
    tunnel: String,
    watch: PathWatch,
    /// `None` for the first leg.
    last_move: Option<Rc<LastMove>>,
}

/// How a connection has come to its present leg.
pub(crate) struct LastMove {
    pub(crate) accept: Accept,
    pub(crate) reason: &'static str,
    pub(crate) is_lane: bool,
}

impl LegPath {
    pub(crate) fn new(updates: &PathUpdates, gateway: SocketAddr, cluster: &ClusterName, tunnel: &str) -> Self {
        Self { gateway, tunnel: tunnel.to_owned(), watch: updates.watch(gateway, cluster, tunnel), last_move: None }
    }
}

/// The path of a connection's newest leg. Clones share it.
#[derive(Clone)]
pub(crate) struct CurrentPath {
    leg: Rc<RefCell<LegPath>>,
    can_move: bool,
}

impl CurrentPath {
    pub(crate) fn new(leg: LegPath, can_move: bool) -> Self {
        Self { leg: Rc::new(RefCell::new(leg)), can_move }
    }

    /// A connection that can move outlives its tunnel, so its requests see a lost tunnel only as silent.
    pub(crate) fn state(&self) -> PathState {
        let state = self.leg.borrow().watch.state();
        if self.can_move { state.min(PathState::Suspect) } else { state }
    }

    pub(crate) fn is_loss_free(&self) -> bool {
        self.leg.borrow().watch.is_loss_free()
    }

    pub(crate) fn gateway(&self) -> SocketAddr {
        self.leg.borrow().gateway
    }

    pub(crate) fn tunnel(&self) -> String {
        self.leg.borrow().tunnel.clone()
    }

    pub(crate) fn is_affected_by(&self, change: &PathChange, cluster: &ClusterName) -> bool {
        let leg = self.leg.borrow();
        change.affects(leg.gateway, cluster, &leg.tunnel)
    }

    /// Watches the present leg, also after the connection has left it.
    pub(crate) fn watch(&self) -> PathWatch {
        self.leg.borrow().watch.clone()
    }

    pub(crate) fn last_move(&self) -> Option<Rc<LastMove>> {
        self.leg.borrow().last_move.clone()
    }

    /// Returns the watch of the leg before.
    pub(crate) fn replace(&self, leg: LegPath, last_move: LastMove) -> PathWatch {
        self.leg.replace(LegPath { last_move: Some(Rc::new(last_move)), ..leg }).watch
    }
}
