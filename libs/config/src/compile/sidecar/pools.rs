//! Compiles the `inboundConnectionPool` of a Sidecar, and the `connectionPool` of its listeners.

use isthmus_mesh::model::internal::{InboundPool, InboundPools};
use serde::Deserialize as _;
use serde_json::Value;

use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::located::Located,
        routing::destination_rules::connection_pool,
    },
    resource::istio::{
        destination_rule::{ConnectionPool, H2UpgradePolicy},
        sidecar::SidecarSpec,
    },
};

/// Returns the pools of an object. `None`: it has none.
pub(super) fn compile(located: &Located, spec: &SidecarSpec, findings: &mut Vec<Finding>) -> Option<InboundPools> {
    let mut pools = InboundPools::default();
    if let Some(written) = &spec.inbound_connection_pool {
        pools.default = pool(located, "spec.inboundConnectionPool", written, findings);
    }
    // Listeners have no effect without a selector, which has a finding of its own.
    let listeners = spec.ingress.iter().enumerate().filter(|_| !spec.workload_selector.labels.is_empty());
    for (index, listener) in listeners {
        let Some(written) = &listener.connection_pool else { continue };
        if let Some(pool) = pool(located, &format!("spec.ingress[{index}].connectionPool"), written, findings) {
            pools.ports.insert(listener.port.number, pool);
        }
    }
    (pools != InboundPools::default()).then_some(pools)
}

fn pool(located: &Located, field: &str, written: &Value, findings: &mut Vec<Finding>) -> Option<InboundPool> {
    // A mistake here must not make the whole object unusable, which would close the egress of its workloads.
    let pool = match ConnectionPool::deserialize(written) {
        Ok(pool) => pool,
        Err(error) => {
            findings.push(located.finding(Kind::Invalid, field, format!("{error}; so this pool has no effect")));
            return None;
        }
    };
    if pool.http.max_retries > 0 {
        let reason = "it has no effect, because only clients retry; set it in a DestinationRule";
        findings.push(located.finding(Kind::Unsupported, format!("{field}.http.maxRetries"), reason.into()));
    }
    if pool.http.h2_upgrade_policy == H2UpgradePolicy::Upgrade {
        let reason = "it has no effect, because the application gets the HTTP version of its client";
        findings.push(located.finding(Kind::Unsupported, format!("{field}.http.h2UpgradePolicy"), reason.into()));
    }
    Some(InboundPool::new(connection_pool(&pool), pool.tcp.connect_timeout))
}
