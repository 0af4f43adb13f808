//! The `connectionPool` for the connections to the application. All workers of a workload share it.
//!
//! As in Istio, the first of these applies to a port: that of its listener in the Sidecar object, the `inboundConnectionPool`
//! of that object, and that of the DestinationRule of the service.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use isthmus_mesh::model::{
    TrafficPolicy,
    internal::{self, InboundPool},
};
use parking_lot::Mutex;

use crate::upstream::circuit_breaker::CircuitBreaker;

/// The settings for one port of an application, with what counts against their limits.
pub(crate) struct ApplicationPool {
    pub(crate) breaker: CircuitBreaker,
    pub(crate) connect_timeout: Option<Duration>,
}

#[derive(Default)]
pub(crate) struct InboundPools {
    in_use: Mutex<HashMap<(SocketAddr, InboundPool), Weak<ApplicationPool>>>,
}

impl InboundPools {
    /// Returns the pool for the application at `to`. `of_object` has the pools of the workload's Sidecar object, `port` is
    /// the one that the client has called, and `policy` is that of its service. `None`: nothing is set.
    pub(crate) fn of(
        &self,
        of_object: Option<&internal::InboundPools>,
        port: u16,
        policy: Option<&TrafficPolicy>,
        to: SocketAddr,
    ) -> Option<Arc<ApplicationPool>> {
        let of_object = of_object.and_then(|pools| pools.at(port)).cloned();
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
    use isthmus_mesh::model::{ConnectionPool, internal::NamespacePools};
    use isthmus_runtime::feed::internal::FurtherResources;

    use super::*;
    use crate::snapshot::{
        Builder, Snapshot,
        tests::{common, further},
    };

    #[test]
    fn a_listener_comes_before_its_sidecar_object_and_that_before_the_destination_rule() {
        let json = r#"{"namespace": "shop", "byOrigin": {"Sidecar shop/cart": {
            "default": {"settings": {"max_connections": 2}}, "ports": {"81": {"settings": {"max_connections": 1}}}}}}"#;
        let mut builder = Builder::new(common(), 1).in_namespace("shop");
        builder.stage_further(&further(&serde_json::from_str::<NamespacePools>(json).unwrap()));
        let first = builder.apply(vec![], &[], true);
        let pools = InboundPools::default();
        let of_rule = ConnectionPool { max_connections: Some(3), ..ConnectionPool::default() };
        let policy = TrafficPolicy { connection_pool: Some(Box::new(of_rule)), ..TrafficPolicy::default() };
        let pool = |snapshot: &Snapshot, origin: &str, port: u16| {
            pools.of(snapshot.inbound_pools.get(origin), port, Some(&policy), ([127, 0, 0, 1], port).into()).unwrap()
        };
        let limit = |origin, port| pool(&first, origin, port).breaker.settings.max_connections.unwrap();
        assert_eq!([limit("Sidecar shop/cart", 81), limit("Sidecar shop/cart", 80), limit("", 80)], [1, 2, 3]);
        assert!(Arc::ptr_eq(&pool(&first, "", 80), &pool(&first, "", 80)), "all callers count against one limit");
        builder.stage_further(&FurtherResources::default());
        let second = builder.apply(vec![], &[], true);
        assert_eq!(pool(&second, "Sidecar shop/cart", 81).breaker.settings.max_connections, Some(3));
        assert!(second.generation > first.generation, "open connections notice it");
    }
}
