//! The pods for which no sidecar has registered. Those without a sidecar are endpoints that clients reach in plaintext,
//! unless they have a proxy of an Istio that runs beside the mesh.

use std::{
    collections::{BTreeSet, HashMap},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use isthmus_config::compile::{PodDetails, SidecarState, Workload, WorkloadKey, WorkloadSet};
use isthmus_kubernetes::topology::{Workload as Pod, Workloads as Pods};
use isthmus_mesh::name::{EndpointId, SpiffeId, TrustDomain, qualify_pod, unqualify_pod};

use super::pods;

/// The workloads of the last compilation, with indexes that lead from a change to the pods that it concerns.
#[derive(Debug, Default)]
pub struct UnregisteredPods {
    pods: Arc<Pods>,
    pods_by_address: ByAddress,
    registered: WorkloadSet,
    registered_by_address: ByAddress,
    /// The pods that became ambient while they ran, or that their proxy has withdrawn, until they register. Their gate has
    /// been passed and holds nothing back, so clients call them in plaintext. Otherwise labelling a namespace again would be
    /// an outage.
    uncaptured: BTreeSet<WorkloadKey>,
    /// The pods that were withdrawn since the last compilation.
    withdrawn: BTreeSet<WorkloadKey>,
    /// The ambient pods that have registered. While their proxy is away, clients must not fall back to plaintext.
    enrolled: BTreeSet<WorkloadKey>,
    /// The registered workloads and all other pods.
    all: WorkloadSet,
    /// True if Istio's pods count as such. It must not change after the first compilation.
    pub knows_istio: bool,
}

/// Several workloads have one address if they use the network of their node.
#[derive(Debug, Default)]
struct ByAddress(HashMap<IpAddr, BTreeSet<WorkloadKey>>);

impl UnregisteredPods {
    /// Takes note that a node proxy has withdrawn a pod, which it does once the pod's inbound traffic is no longer captured.
    ///
    /// The pod may still count as ambient here. An agent that is removed releases its pods at once, while a control plane
    /// that is being replaced keeps its old settings for up to a minute.
    pub(crate) fn withdraw(&mut self, key: WorkloadKey) {
        self.withdrawn.insert(key);
    }

    /// Returns the registered workloads with all other pods. Those that did not change are the same allocation as before.
    pub fn add_to(&mut self, registered: &WorkloadSet, pods: &Arc<Pods>, trust_domain: &TrustDomain) -> &WorkloadSet {
        let mut outdated = self.follow_pods(pods);
        outdated.extend(self.follow_registered(registered));
        outdated.extend(self.follow_withdrawals());
        for key in outdated {
            if registered.get(&key).is_some() {
                self.uncaptured.remove(&key);
                if self.pod(&key).is_some_and(|pod| pod.ambient().is_some()) {
                    self.enrolled.insert(key.clone());
                }
            }
            match registered.get(&key).cloned().or_else(|| self.unregistered(&key, trust_domain).map(Arc::new)) {
                Some(workload) => self.all.insert(workload),
                None => self.all.remove(&key),
            }
        }
        &self.all
    }

    /// Returns the keys of the pods that changed.
    fn follow_pods(&mut self, pods: &Arc<Pods>) -> BTreeSet<WorkloadKey> {
        let previous = std::mem::replace(&mut self.pods, Arc::clone(pods));
        let mut changed = BTreeSet::new();
        for (name, pod) in pods.changes_since(&previous) {
            let Ok(id) = qualify_pod(&name.name, &name.namespace).parse::<EndpointId>() else { continue };
            let key = (name.namespace.as_str().into(), id);
            let old = previous.get(&name.namespace, &name.name).map(Arc::as_ref);
            self.follow_mode(&key, old, pod);
            for address in old.into_iter().flat_map(|old| &old.addresses) {
                self.pods_by_address.remove(*address, &key);
            }
            for address in pod.into_iter().flat_map(|pod| &pod.addresses) {
                self.pods_by_address.insert(*address, &key);
            }
            changed.insert(key);
        }
        changed
    }

    /// Returns the keys of the ambient pods that were withdrawn.
    fn follow_withdrawals(&mut self) -> BTreeSet<WorkloadKey> {
        let mut withdrawn = std::mem::take(&mut self.withdrawn);
        withdrawn.retain(|key| self.pod(key).is_some_and(|pod| pod.ambient().is_some()));
        for key in &withdrawn {
            self.enrolled.remove(key);
            self.uncaptured.insert(key.clone());
        }
        withdrawn
    }

    /// Records whether a pod has become ambient while it ran.
    fn follow_mode(&mut self, key: &WorkloadKey, old: Option<&Pod>, new: Option<&Pod>) {
        let uid = |pod: &Pod| pod.node_pod.as_ref().map(|pod| pod.uid.clone());
        match old.zip(new).filter(|(old, new)| new.ambient().is_some() && uid(old) == uid(new)) {
            Some((old, _)) if old.ambient().is_none() && !old.addresses.is_empty() => {
                self.uncaptured.insert(key.clone());
            }
            Some(_) => {}
            None => {
                self.uncaptured.remove(key);
                self.enrolled.remove(key);
            }
        }
    }

    /// Returns the keys of the registered workloads that changed, and of the pods at the addresses that they took or left.
    fn follow_registered(&mut self, registered: &WorkloadSet) -> BTreeSet<WorkloadKey> {
        let previous = std::mem::replace(&mut self.registered, registered.clone());
        let mut changed = BTreeSet::new();
        let mut addresses = BTreeSet::new();
        for (key, workload) in registered.changes_since(&previous) {
            let [old, new] = [previous.get(key), workload].map(|workload| workload.map(|one| one.address.ip()));
            if old != new {
                old.into_iter().for_each(|address| self.registered_by_address.remove(address, key));
                new.into_iter().for_each(|address| self.registered_by_address.insert(address, key));
                addresses.extend(old.into_iter().chain(new));
            }
            changed.insert(key.clone());
        }
        changed.extend(addresses.iter().filter_map(|address| self.pods_by_address.0.get(address)).flatten().cloned());
        changed
    }

    fn pod(&self, key: &WorkloadKey) -> Option<&Pod> {
        let (namespace, id) = key;
        self.pods.get(namespace, unqualify_pod(id.as_str(), namespace)?).map(Arc::as_ref)
    }

    /// Returns the workload for a pod, unless a sidecar has registered at one of its addresses.
    fn unregistered(&self, key: &WorkloadKey, trust_domain: &TrustDomain) -> Option<Workload> {
        let (namespace, id) = key;
        let pod = self.pod(key)?;
        if pod.addresses.iter().any(|address| self.registered_by_address.0.contains_key(address)) {
            return None;
        }
        let waits_at_gate = pod.ambient().is_some_and(|pod| pod.has_gate) && !self.uncaptured.contains(key);
        let is_in_mesh = waits_at_gate || self.enrolled.contains(key) || pods::will_register(namespace, pod);
        // The pods of this mesh have Istio's labels too, so that Istio's proxies use mutual TLS towards them.
        let is_of_istio = self.knows_istio && pod.istio.is_some() && pod.ambient().is_none();
        let sidecar = match (is_in_mesh, is_of_istio) {
            (true, _) => SidecarState::Unregistered,
            (false, true) => SidecarState::Istio,
            (false, false) => SidecarState::Absent,
        };
        to_workload(id, namespace, pod, sidecar, trust_domain)
    }
}

impl ByAddress {
    fn insert(&mut self, address: IpAddr, key: &WorkloadKey) {
        self.0.entry(address).or_default().insert(key.clone());
    }

    fn remove(&mut self, address: IpAddr, key: &WorkloadKey) {
        if self.0.get_mut(&address).is_some_and(|keys| keys.remove(key) && keys.is_empty()) {
            self.0.remove(&address);
        }
    }
}

fn to_workload(
    id: &EndpointId,
    namespace: &str,
    pod: &Pod,
    sidecar: SidecarState,
    trust_domain: &TrustDomain,
) -> Option<Workload> {
    let account = if pod.service_account.is_empty() { "default" } else { &pod.service_account };
    let istio = pod.istio.clone().filter(|_| sidecar == SidecarState::Istio);
    Some(Workload {
        id: id.clone(),
        identity: SpiffeId::new(trust_domain.clone(), namespace, account).ok()?,
        labels: pod.labels.clone(),
        address: SocketAddr::new(*pod.addresses.first()?, 0),
        locality: pod.locality.clone(),
        state: pod.state,
        weight: 1,
        ports: pod.ports.clone(),
        sidecar,
        captured_ports: None,
        mtls_at_ports: false,
        pod: Some(PodDetails { istio, ..pods::details(pod) }),
    })
}
