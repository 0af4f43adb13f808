//! Reads the forms that filters and security policies have before wire version 3. They come from the cache that an earlier
//! release has left on disk. Both resources are deserialized here, so no other code of a proxy meets an old form.

use serde::{Deserialize, Deserializer};

use super::{
    filter::{Action, Filter, Filters},
    security::{
        PeerPolicy, Security, Settings, Targeted,
        authorization::AuthorizationPolicy,
        waypoint::{Binding, BoundPorts, Mark, Waypoints},
    },
};
#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::split_filters::SplitFilters;
use crate::jwt::JwtRule;

/// The fields of [`Filters`] in two lists. Releases up to 0.5.0 store them in that form.
#[derive(Deserialize)]
struct TwoLists {
    namespace: Option<String>,
    /// The filters that release 0.2.0 applies.
    filters: Vec<Filter>,
    /// The other filters.
    #[serde(default)]
    newer_filters: Vec<Filter>,
    /// All filters, if the two lists lack some of them.
    #[serde(default)]
    complete: Vec<Filter>,
}

impl<'de> Deserialize<'de> for Filters {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let TwoLists { namespace, mut filters, newer_filters, complete } = TwoLists::deserialize(deserializer)?;
        if !complete.is_empty() {
            return Ok(Self::new(namespace, complete));
        }
        filters.retain(|filter| !(filter.is_fallback && filter.action == Action::deny()));
        filters.extend(newer_filters);
        Ok(Self::new(namespace, filters))
    }
}

/// The fields of [`Security`], in which targets may have a [`Mark`].
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct MarkedSecurity {
    namespace: Option<String>,
    settings: Option<Settings>,
    peers: Vec<PeerPolicy>,
    authorization: Vec<Targeted<AuthorizationPolicy>>,
    jwt: Vec<Targeted<Vec<JwtRule>>>,
    waypoints: Waypoints,
}

impl<'de> Deserialize<'de> for Security {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let MarkedSecurity { namespace, settings, peers, mut authorization, mut jwt, mut waypoints } =
            MarkedSecurity::deserialize(deserializer)?;
        for target in authorization.iter().flat_map(|one| &one.targets) {
            match Mark::of(target) {
                Some(Mark::Binding(Binding { account, serves_ingress })) => {
                    let target = Mark::strip(target);
                    waypoints.bindings.push(BoundPorts { target, account: account.into(), serves_ingress });
                }
                Some(Mark::Ingress(account)) => waypoints.ingresses.push(account.into()),
                Some(Mark::Policy) | None => {}
            }
        }
        waypoints.authorization.extend(take_marked(&mut authorization));
        waypoints.jwt.extend(take_marked(&mut jwt));
        Ok(Self { namespace, settings, peers, authorization, jwt, waypoints })
    }
}

/// Removes the policies that have a marked target, and returns those of waypoints. Their unmarked targets are dropped,
/// because they are only for proxies that know no waypoints.
fn take_marked<T>(policies: &mut Vec<Targeted<T>>) -> Vec<Targeted<T>> {
    let marked = policies.extract_if(.., |one| one.targets.iter().any(|target| Mark::of(target).is_some()));
    let of_waypoint = |Targeted { targets, policy }: Targeted<T>| {
        let selecting = targets.iter().filter(|target| Mark::of(target) == Some(Mark::Policy));
        let targets: Vec<_> = selecting.map(Mark::strip).collect();
        (!targets.is_empty()).then_some(Targeted { targets, policy })
    };
    marked.filter_map(of_waypoint).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::model::Resource;

    fn upgraded(old: &Value) -> Value {
        serde_json::to_value(Resource::from_json(old.to_string().as_bytes()).unwrap()).unwrap()
    }

    #[test]
    fn two_lists_of_filters_become_one_without_the_denials_for_older_proxies() {
        let filter = |action: Action| json!({"origin": "a", "labels": {}, "directions": [], "level": "route", "conditions": [], "action": action});
        let denial = filter(Action::deny());
        let newer = filter(Action::GrpcWeb);
        let mut fallback = denial.clone();
        fallback["is_fallback"] = true.into();
        let old = json!({"kind": "filters", "namespace": "a", "filters": [denial, fallback], "newer_filters": [newer]});
        let new = json!({"kind": "filters", "namespace": "a", "filters": [denial, newer]});
        assert_eq!(upgraded(&old), new);
        assert_eq!(upgraded(&new), new);
    }

    #[test]
    fn marks_become_the_fields_of_waypoints() {
        let policy = |name: &str, targets: Value| json!({"targets": targets, "policy": AuthorizationPolicy::deny_all("shop", name)});
        let plain = json!({"labels": {"app": "a"}});
        let marked = |mark: &str| json!({"labels": {"app": "a", "*waypoint": mark, "*waypoint-without:b": ""}});
        let ingress = json!({"labels": {"*waypoint": "ingress/edge/gateway"}});
        let new = upgraded(&json!({"kind": "security", "namespace": "shop", "authorization": [
            policy("of-pods", json!([plain])),
            policy("waypoint-needs-newer-proxy", json!([marked("binding-with-ingress/shop/w"), plain, ingress])),
            policy("of-waypoint", json!([marked("policy"), plain])),
        ]}));
        let target = json!({"labels": {"app": "a"}, "without_labels": ["b"]});
        let waypoints = json!({
            "gateways": [],
            "bindings": [{"target": target, "account": {"namespace": "shop", "name": "w"}, "serves_ingress": true}],
            "ingresses": [{"namespace": "edge", "name": "gateway"}],
            "authorization": [policy("of-waypoint", json!([target]))],
            "jwt": [],
        });
        assert_eq!(new["authorization"], json!([policy("of-pods", json!([plain]))]));
        assert_eq!(new["waypoints"], waypoints);
        assert_eq!(upgraded(&new), new);
    }
}
