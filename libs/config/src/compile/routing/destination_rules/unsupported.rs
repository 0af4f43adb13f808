//! Reports the fields of a DestinationRule that do not have the effect which they ask for.

use isthmus_mesh::{model::HashTableKind, request::hash_table::MAX_SIZE};

use super::settings;
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::located::Located,
    },
    resource::istio::destination_rule::{DestinationRuleSpec, LoadBalancer},
};

pub(super) fn check(located: &Located, spec: &DestinationRuleSpec, findings: &mut Vec<Finding>) {
    for (path, policy) in spec.policies() {
        let mut report = |applies: bool, field: &str, reason: &str| {
            findings
                .extend(applies.then(|| located.finding(Kind::Unsupported, format!("{path}.{field}"), reason.into())));
        };
        policy.load_balancer.iter().for_each(|balancer| load_balancer(balancer, &mut report));
        report(
            policy.tunnel.is_some_and(|tunnel| tunnel.protocol == "POST"),
            "tunnel.protocol",
            "POST is unsupported, so the tunnel is opened with CONNECT; let the proxy accept that",
        );
    }
}

fn load_balancer(balancer: &LoadBalancer, report: &mut impl FnMut(bool, &str, &str)) {
    report(
        balancer.backend_utilization.is_some(),
        "loadBalancer.backendUtilization",
        "load reports of endpoints are unsupported, so requests are balanced as with simple: LEAST_REQUEST",
    );
    report(
        balancer.zone_aware_lb_setting.is_some(),
        "loadBalancer.zoneAwareLbSetting",
        "it is unsupported, so requests stay in the client's zone while that is healthy, whatever its capacity; \
         localityLbSetting.distribute spreads them over zones",
    );
    let setting = balancer.locality_lb_setting.as_ref();
    report(
        setting.is_some_and(|setting| !setting.distribute.is_empty() && !setting.failover_priority.is_empty()),
        "loadBalancer.localityLbSetting.failoverPriority",
        "it has no effect beside distribute; a FailoverPolicy has both weights and an order",
    );
    for (index, entry) in setting.iter().flat_map(|setting| &setting.distribute).enumerate() {
        let mut parts = entry.to.keys().chain([&entry.from]).flat_map(|locality| locality.split('/'));
        report(
            parts.any(|part| part != "*" && part.contains('*')),
            &format!("loadBalancer.localityLbSetting.distribute[{index}]"),
            "a wildcard within a name matches no locality, as in Istio; write whole names, or * for a whole part",
        );
    }
    let Some(hash) = &balancer.consistent_hash else { return };
    let field = "loadBalancer.consistentHash";
    report(
        settings::hash_key(hash).is_none(),
        field,
        "it has no key, so requests go to random endpoints; set httpHeaderName, httpCookie, useSourceIp or \
         httpQueryParameterName",
    );
    let (HashTableKind::Ring(size) | HashTableKind::Maglev(size)) = settings::hash_table(hash);
    report(size > MAX_SIZE, field, &format!("a size of {size} is unsupported, so the largest is used, {MAX_SIZE}"));
    report(
        balancer.warmup.is_some() || balancer.warmup_duration_secs.is_some(),
        field,
        "a new endpoint gets all its keys at once; warm-up needs simple: ROUND_ROBIN or LEAST_REQUEST",
    );
}
