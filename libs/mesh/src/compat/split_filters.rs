//! Filters as proxies of wire versions 1 and 2 read them.

use serde::{Deserialize, Serialize};

use crate::model::{
    filter::{Action, BodyFormat, Filter, Filters, Property},
    security::internal::is_gateway_condition,
};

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
        let in_order = || all.filters.iter().chain(&all.newer_filters);
        let known: Vec<_> = in_order().filter_map(in_version_2).map(with_older_format).collect();
        let complete = if in_order().eq(&known) { vec![] } else { in_order().cloned().collect() };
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
#[allow(deprecated)]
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
