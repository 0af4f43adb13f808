//! The `connectionPool` for the connections to the application. All workers of a workload share it.
//!
//! As in Istio, the first of these applies to a port: that of its listener in the Sidecar object, the `inboundConnectionPool`
//! of that object, and that of the DestinationRule of the service.

use std::{
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use isthmus_mesh::model::{
    Sidecars, TrafficPolicy,
    internal::{InboundPool, InboundPoolsMember},
};
use isthmus_runtime::feed::Upsert;
use parking_lot::Mutex;

use crate::upstream::circuit_breaker::CircuitBreaker;

/// The settings for one port of an application, with what counts against their limits.
pub(crate) struct ApplicationPool {
    pub(crate) breaker: CircuitBreaker,
    pub(crate) connect_timeout: Option<Duration>,
}

#[derive(Default)]
pub(crate) struct InboundPools {
    /// What the Sidecar objects of the workload's namespace and of the mesh say, by the key of their resource.
    written: Mutex<BTreeMap<Arc<str>, InboundPoolsMember>>,
    in_use: Mutex<HashMap<(SocketAddr, InboundPool), Weak<ApplicationPool>>>,
}

impl InboundPools {
    /// Takes the changes of the feed.
    pub(crate) fn update(&self, namespace: &str, upserts: &[Upsert], removals: &[String]) {
        let keys = [Sidecars::key(Some(namespace)), Sidecars::key(None)];
        let mut written = self.written.lock();
        written.retain(|key, _| !removals.iter().any(|removed| **removed == **key));
        for upsert in upserts.iter().filter(|upsert| keys.iter().any(|key| **key == *upsert.key)) {
            match serde_json::from_slice(&upsert.body.json()) {
                Ok(member) => drop(written.insert(Arc::clone(&upsert.key), member)),
                Err(error) => {
                    tracing::warn!(key = %upsert.key, %error, "an inbound connection pool cannot be read; the previous one stays")
                }
            }
        }
    }

    /// Returns the pool for the application at `to`. `origin` names the Sidecar object of the workload, `port` is the one that
    /// the client has called, and `policy` is that of its service. `None`: nothing is set.
    pub(crate) fn of(
        &self,
        origin: &str,
        port: u16,
        policy: Option<&TrafficPolicy>,
        to: SocketAddr,
    ) -> Option<Arc<ApplicationPool>> {
        let of_object =
            self.written.lock().values().find_map(|member| member.inbound_pools.get(origin)?.at(port).cloned());
        let settings = of_object.or_else(|| Some(InboundPool::new(*policy?.connection_pool.clone()?, None)))?;
        let mut in_use = self.in_use.lock();
        let key = (to, settings);
        if let Some(pool) = in_use.get(&key).and_then(Weak::upgrade) {
            return Some(pool);
        }
        let breaker = CircuitBreaker::new(key.1.settings.clone(), None);
        let pool = Arc::new(ApplicationPool { breaker, connect_timeout: key.1.connect_timeout });
        in_use.retain(|_, pool| pool.strong_count() > 0);
        in_use.insert(key, Arc::downgrade(&pool));
        Some(pool)
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::model::{ConnectionPool, Resource};
    use isthmus_runtime::feed::Body;

    use super::*;

    #[test]
    fn a_listener_comes_before_its_sidecar_object_and_that_before_the_destination_rule() {
        let json = br#"{"kind": "sidecars", "namespace": "shop", "scopes": [], "inboundPools": {"Sidecar shop/cart": {
            "default": {"settings": {"max_connections": 2}}, "ports": {"81": {"settings": {"max_connections": 1}}}}}}"#;
        let resource = Resource::from_json(json).unwrap();
        let upsert = Upsert { key: "sidecar/shop".into(), version: 1, resource, body: Body::new("sidecar/shop", json) };
        let pools = InboundPools::default();
        pools.update("shop", &[upsert], &[]);
        let of_rule = ConnectionPool { max_connections: Some(3), ..ConnectionPool::default() };
        let policy = TrafficPolicy { connection_pool: Some(Box::new(of_rule)), ..TrafficPolicy::default() };
        let pool = |origin, port| pools.of(origin, port, Some(&policy), ([127, 0, 0, 1], port).into()).unwrap();
        let limit = |origin, port| pool(origin, port).breaker.settings.max_connections.unwrap();
        assert_eq!([limit("Sidecar shop/cart", 81), limit("Sidecar shop/cart", 80), limit("", 80)], [1, 2, 3]);
        assert!(Arc::ptr_eq(&pool("", 80), &pool("", 80)), "all callers count against one limit");
        pools.update("shop", &[], &["sidecar/shop".into()]);
        assert_eq!(limit("Sidecar shop/cart", 81), 3);
    }
}
