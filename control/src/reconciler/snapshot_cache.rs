//! Assigns the versions of the compiled resources, and publishes them as [`Snapshot`]s. A resource gets a new version only
//! if its content changes, so a compilation without changes sends nothing to the proxies.

mod bucket;
mod client_kind;
mod further;
mod limit;
mod snapshot;
mod stored;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use isthmus_config::compile::Resources;
use isthmus_mesh::{
    model::{Drained, Resource, internal::InboundPools},
    persistent_map::internal::Slot,
};
use isthmus_wire::feed::Resource as WireResource;

#[doc(hidden)]
#[allow(deprecated)]
pub use self::bucket::compat::{Audience, Difference};
use self::limit::Limit;
pub(super) use self::limit::MAX_RESOURCES;
pub use self::{bucket::Bucket, snapshot::Snapshot};
pub(crate) use self::{bucket::Changes, client_kind::ClientKind, stored::StoredResource};

/// A resource with its versions and encoding.
#[derive(Debug)]
pub struct VersionedResource {
    /// The key of the resource.
    pub key: Arc<str>,
    /// The version of the snapshot in which the resource last changed. Only this process knows it.
    pub changed_at: u64,
    /// The version for clients: a hash of the encoding.
    pub version: u64,
    /// The resource.
    pub resource: Arc<Resource>,
    /// The resource in JSON. All streams share it.
    pub json: Bytes,
}

impl VersionedResource {
    /// Returns the resource as it is sent.
    pub(crate) fn to_wire(&self) -> WireResource {
        WireResource { key: self.key.to_string(), version: self.version, body: self.json.clone() }
    }
}

/// Holds the current snapshot and assigns the versions.
#[derive(Debug, Default)]
pub struct SnapshotCache {
    snapshot: Snapshot,
    /// The resources in the snapshot.
    inputs: SnapshotInputs,
    /// The keys that each further kind has in the snapshot, by its name.
    further_keys: BTreeMap<&'static str, BTreeSet<String>>,
    /// The inbound pools of Sidecar objects, by the origin of their scopes.
    inbound_pools: Option<Arc<BTreeMap<String, InboundPools>>>,
    /// True if they have changed since the last update.
    has_new_pools: bool,
    limit: Limit,
}

/// The resources of a snapshot, by where they come from. No key is in two of the maps.
#[derive(Clone, Debug, Default)]
pub struct SnapshotInputs {
    /// The result of the compilation.
    pub compiled: Resources,
    /// The failover decisions.
    pub decisions: Resources,
    /// The pods of the node agents.
    pub node_pods: Resources,
}

impl SnapshotInputs {
    fn maps(&self) -> [&Resources; 3] {
        [&self.compiled, &self.decisions, &self.node_pods]
    }
}

impl SnapshotCache {
    /// Returns the current snapshot. A clone of it is cheap.
    #[must_use]
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Marks the snapshot as partial or complete.
    pub fn set_partial(&mut self, partial: bool) {
        self.snapshot.partial = partial;
    }

    /// Returns the namespaces with resources that exceed the limit of a proxy, and how many these are.
    pub(super) fn left_out(&self) -> &BTreeMap<String, usize> {
        &self.limit.left_out
    }

    /// Sets the inbound pools for the next update.
    pub(super) fn set_inbound_pools(&mut self, pools: Option<&Arc<BTreeMap<String, InboundPools>>>) {
        self.has_new_pools |= self.inbound_pools.as_ref() != pools;
        self.inbound_pools = pools.cloned();
    }

    /// Takes over new versions of the resources. Returns the number of those that changed. The others cost nothing.
    ///
    /// # Errors
    /// Returns an error if one of these resources cannot be encoded; nothing changes then.
    pub fn update(&mut self, inputs: &SnapshotInputs) -> Result<u64, serde_json::Error> {
        let mut inputs = inputs.clone();
        self.limit.apply(&mut inputs.compiled, &mut inputs.decisions);
        let known = self.inputs.clone();
        let changes = inputs.maps().into_iter().zip(known.maps()).flat_map(|(new, old)| new.changed_slots(old));
        let mut upserts = vec![];
        let mut removals = vec![];
        for (key, resource) in changes {
            // The scopes say which namespace gets a pool.
            self.has_new_pools |= key.starts_with("sidecar/");
            match resource {
                Some(resource) => upserts.push(self.encode(key, resource)?),
                None => removals.push(key),
            }
        }
        let mut count = (upserts.len() + removals.len()) as u64;
        self.snapshot.version += u64::from(count > 0);
        removals.into_iter().for_each(|key| self.snapshot.remove(key));
        upserts.into_iter().for_each(|resource| self.snapshot.insert(resource));
        self.inputs = inputs;
        if std::mem::take(&mut self.has_new_pools) {
            count += self.set_further(&self.pools_by_namespace())?;
        }
        Ok(count)
    }

    /// Replaces the resource that tells proxies of drains. Returns the number of resources that changed.
    pub(crate) fn set_drained(&mut self, drained: Drained) -> Result<u64, serde_json::Error> {
        let resource = (drained != Drained::default()).then(|| Slot::plain(Arc::new(Resource::Drained(drained))));
        let next = resource.map(|resource| self.encode(&Drained::KEY.into(), &resource)).transpose()?;
        if next.as_ref().map(StoredResource::version) == self.snapshot.get(Drained::KEY).map(|known| known.version) {
            return Ok(0);
        }
        self.snapshot.version += 1;
        match next {
            Some(next) => self.snapshot.insert(next),
            None => self.snapshot.remove(Drained::KEY),
        }
        Ok(1)
    }

    /// Encodes a resource for the next version of the snapshot.
    fn encode(&self, key: &Arc<str>, resource: &Slot<Arc<Resource>>) -> Result<StoredResource, serde_json::Error> {
        StoredResource::new(key, resource, self.snapshot.version + 1)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use isthmus_mesh::{
        model::{
            ClusterHealth, NodePod, RemoteCluster, SidecarScope, Sidecars,
            internal::NamespacePools,
            node_pod::{Gate, Mode},
        },
        name::ClusterName,
    };

    use super::*;

    impl SnapshotCache {
        pub(crate) fn replace(&mut self, resources: Vec<Arc<Resource>>) -> Result<u64, serde_json::Error> {
            let resources = resources.into_iter().map(|resource| (resource.key().into(), resource));
            self.update(&SnapshotInputs { compiled: resources.collect(), ..SnapshotInputs::default() })
        }
    }

    pub(crate) fn node_pod(node: &str, uid: &str) -> Resource {
        let gate = Gate::default();
        let pod = NodePod {
            node: node.into(),
            uid: uid.into(),
            namespace: "shop".into(),
            name: "cart".into(),
            gate,
            mode: Mode::Sidecar,
        };
        Resource::NodePod(Box::new(pod))
    }

    pub(crate) fn cluster(name: &str, rtt_us: u64) -> Arc<Resource> {
        let name: ClusterName = name.parse().unwrap();
        let trust_domain = name.trust_domain(&"mesh.test".parse().unwrap());
        Arc::new(Resource::Cluster(RemoteCluster {
            name,
            region: "r".into(),
            trust_domain,
            gateways: isthmus_mesh::statement::GatewayAddresses::default(),
            share: 1.0,
            health: ClusterHealth::Healthy,
            rtt_us,
        }))
    }

    #[test]
    fn only_what_differs_gets_a_new_version() {
        let mut cache = SnapshotCache::default();
        assert_eq!(cache.replace(vec![cluster("a", 1), cluster("b", 1)]).unwrap(), 2);
        let first = cache.snapshot().clone();
        assert_eq!(cache.replace(vec![cluster("a", 1), cluster("b", 1)]).unwrap(), 0, "built again, and equal");
        assert_eq!(cache.snapshot().version, first.version);
        assert_eq!(cache.replace(vec![cluster("a", 2)]).unwrap(), 2, "one is changed and one is removed");
        assert!(cache.snapshot().get("cluster/b").is_none() && first.get("cluster/b").is_some());
    }

    #[test]
    fn a_new_inbound_pool_is_a_resource_of_the_namespace_with_its_scope() {
        let sidecars = |namespace: &str| {
            let scope = SidecarScope { origin: format!("Sidecar {namespace}/default"), ..SidecarScope::default() };
            Arc::new(Resource::Sidecars(Sidecars { namespace: Some(namespace.into()), scopes: vec![scope] }))
        };
        let resources = || vec![sidecars("shop"), sidecars("bank")];
        let mut cache = SnapshotCache::default();
        cache.replace(resources()).unwrap();
        let pools = Arc::new(BTreeMap::from([("Sidecar shop/default".to_owned(), InboundPools::default())]));
        cache.set_inbound_pools(Some(&pools));
        assert_eq!(cache.replace(resources()).unwrap(), 1);
        let of_shop = |cache: &SnapshotCache| cache.snapshot().read_further::<NamespacePools>(Some("shop"));
        assert_eq!(of_shop(&cache).unwrap().by_origin, *pools);
        assert_eq!(cache.replace(vec![sidecars("bank")]).unwrap(), 2, "the pool goes with its scope");
        assert_eq!(cache.replace(resources()).unwrap(), 2);
        cache.set_inbound_pools(None);
        assert_eq!(cache.replace(resources()).unwrap(), 1);
        assert_eq!(of_shop(&cache), None);
    }

    #[test]
    fn versions_are_the_same_in_every_run() {
        let version = |resources| {
            let mut cache = SnapshotCache::default();
            cache.replace(resources).unwrap();
            cache.snapshot().get("cluster/a").unwrap().version
        };
        assert_eq!(version(vec![cluster("a", 1)]), version(vec![cluster("b", 1), cluster("a", 1)]));
        assert_ne!(version(vec![cluster("a", 1)]), version(vec![cluster("a", 2)]));
    }
}
