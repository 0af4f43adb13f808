//! Finds the pods of Istio, and the Services and pods behind its waypoints, by their addresses.

use std::{net::IpAddr, sync::Arc};

use isthmus_mesh::{
    model::{
        Resource,
        istio::{Pod, Waypoint},
    },
    persistent_map::PersistentMap,
};
use isthmus_runtime::feed::Body;

/// What has an address. Each request to a pod looks it up, so it is kept decoded.
#[derive(Clone)]
enum Owner {
    Pod(Arc<Pod>),
    Service(Arc<Waypoint>),
}

/// The resources `istio/pod/…` and `istio/waypoint/…` of the feed.
#[derive(Clone, Default)]
pub(crate) struct IstioPeers {
    by_key: PersistentMap<Arc<str>, (Owner, Body)>,
    /// By address and key, because a new pod may get an address before the old pod has left the feed.
    by_address: PersistentMap<(IpAddr, Arc<str>), Owner>,
}

impl IstioPeers {
    /// Replaces or removes a resource.
    pub(super) fn set(&mut self, key: Arc<str>, new: Option<(Resource, Body)>) {
        if let Some((old, _)) = self.by_key.remove(&*key) {
            for address in old.addresses() {
                self.by_address.remove(&(*address, Arc::clone(&key)));
            }
        }
        let (owner, body) = match new {
            Some((Resource::IstioPod(pod), body)) => (Owner::Pod(pod.into()), body),
            Some((Resource::IstioWaypoint(waypoint), body)) => (Owner::Service(waypoint.into()), body),
            _ => return,
        };
        for address in owner.addresses() {
            self.by_address.insert((*address, Arc::clone(&key)), owner.clone());
        }
        self.by_key.insert(key, (owner, body));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Returns the pod with this address.
    pub(crate) fn pod(&self, address: IpAddr) -> Option<&Arc<Pod>> {
        self.find(address, |owner| if let Owner::Pod(pod) = owner { Some(pod) } else { None })
    }

    /// Returns the waypoint of the Service with this cluster IP, or of the pod with this address.
    pub(crate) fn waypoint(&self, address: IpAddr) -> Option<&Arc<Waypoint>> {
        self.find(address, |owner| if let Owner::Service(waypoint) = owner { Some(waypoint) } else { None })
    }

    fn find<T>(&self, address: IpAddr, choose: impl Fn(&Owner) -> Option<&T>) -> Option<&T> {
        if self.is_empty() {
            return None;
        }
        let address = address.to_canonical();
        let mut owners = self.by_address.range((address, "".into())..).take_while(|((own, _), _)| *own == address);
        owners.find_map(|(_, owner)| choose(owner))
    }

    pub(super) fn bodies(&self) -> impl Iterator<Item = &Body> {
        self.by_key.values().map(|(_, body)| body)
    }
}

impl Owner {
    fn addresses(&self) -> &[IpAddr] {
        match self {
            Self::Pod(pod) => &pod.addresses,
            Self::Service(waypoint) if waypoint.addresses.is_empty() => &waypoint.bound_pods,
            Self::Service(waypoint) => &waypoint.addresses,
        }
    }
}
