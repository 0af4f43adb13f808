//! Reads the forms that filters and security policies have before wire version 3. They come from an older control plane, or
//! from a cache on disk. Both resources are deserialized here, so no other code of a proxy meets an old form.

use serde::{Deserialize, Deserializer, Serialize};

use super::{
    filter::{Action, BodyFormat, Filter, Filters, Property},
    security::{
        PeerPolicy, Security, Settings, Targeted,
        authorization::AuthorizationPolicy,
        internal::is_gateway_condition,
        waypoint::{Binding, BoundPorts, Mark, Waypoints},
    },
};
use crate::jwt::JwtRule;

/// The resource of filters in two lists. Release 0.2.0 refuses the whole resource for an unknown action in the first
/// list, and skips the second list.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename = "filters")]
pub struct SplitFilters {
    namespace: Option<String>,
    /// The filters that release 0.2.0 applies.
    pub filters: Vec<Filter>,
    /// The other filters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub newer_filters: Vec<Filter>,
    /// All filters, if the two lists lack some of them. Only a proxy of wire version 3 reads them, from its cache.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    complete: Vec<Filter>,
}

impl From<&Filters> for SplitFilters {
    fn from(all: &Filters) -> Self {
        let known: Vec<_> = all.iter().filter_map(in_version_2).map(with_older_format).collect();
        let complete = if all.iter().eq(&known) { vec![] } else { all.iter().cloned().collect() };
        let (mut filters, newer_filters): (Vec<_>, Vec<_>) =
            known.into_iter().partition(|filter| is_in_version_1(&filter.action));
        // Release 0.2.0 cannot ask an authorizer. It denies the requests, unless they may pass when the authorizer fails.
        for filter in &newer_filters {
            if let Action::Authorize(own) = &filter.action
                && own.authorizer.status_on_error().is_some()
            {
                filters.push(Filter { action: Action::deny(), is_fallback: true, ..filter.clone() });
            }
        }
        Self { namespace: all.namespace.clone(), filters, newer_filters, complete }
    }
}

/// Release 0.3.0 refuses the whole resource for an action or a property that it does not know.
fn needs_version_3(filter: &Filter) -> bool {
    let has_new_action = matches!(
        filter.action,
        Action::Protocol { .. }
            | Action::AccessLog { .. }
            | Action::Decompress(_)
            | Action::Authenticate(_)
            | Action::RouteRequirement(_)
    );
    has_new_action || filter.conditions.iter().any(|condition| condition.property == Property::Gateway)
}

/// Returns what release 0.3.0 gets for a filter. A restriction for one Gateway applies to all, and an exemption to none.
fn in_version_2(filter: &Filter) -> Option<Filter> {
    if !needs_version_3(filter) {
        return Some(filter.clone());
    }
    // Of the two forms of a guard at the shared ingress, the one with conditions on hosts and ports is enough.
    if filter.conditions.iter().any(is_gateway_condition) {
        let mut older = filter.clone();
        older.conditions.retain(|condition| !is_gateway_condition(condition));
        return filter.is_for_older_ingress().then_some(older);
    }
    let action = match &filter.action {
        Action::Authenticate(_) => Action::deny(),
        // The script may be a guard, but at other Gateways it could replace one.
        Action::RouteScript(own) if own.source.is_some() => Action::deny(),
        Action::Switch(own) if own.is_enabled => filter.action.clone(),
        Action::Respond(own) if own.status >= 400 => filter.action.clone(),
        Action::RequestHeaders(own) if !own.operations.remove.is_empty() => filter.action.clone(),
        Action::LocalLimit(_) | Action::Describe(_) => filter.action.clone(),
        _ => return None,
    };
    let mut older = Filter { action, ..filter.clone() };
    older.conditions.retain(|condition| condition.property != Property::Gateway);
    Some(older)
}

/// Replaces the expressions in the body of a local reply for which release 0.3.0 would refuse the whole resource.
fn with_older_format(mut filter: Filter) -> Filter {
    if let Action::MapReply(mapper) = &mut filter.action {
        match &mut mapper.format {
            Some((BodyFormat::Text(text), _)) => text.downgrade(),
            Some((BodyFormat::Json(json), _)) => json.downgrade(),
            None => {}
        }
    }
    filter
}

fn is_in_version_1(action: &Action) -> bool {
    matches!(
        action,
        Action::Limit(_)
            | Action::LocalLimit(_)
            | Action::GlobalLimit(_)
            | Action::Describe(_)
            | Action::RequestHeaders(_)
            | Action::ResponseHeaders(_)
            | Action::Respond(_)
            | Action::MapReply(_)
    )
}

impl<'de> Deserialize<'de> for Filters {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let SplitFilters { namespace, mut filters, newer_filters, complete } = SplitFilters::deserialize(deserializer)?;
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
