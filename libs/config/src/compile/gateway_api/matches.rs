//! Translates the conditions of HTTPRoutes and GRPCRoutes, and ranks them as the API prescribes.

use std::collections::BTreeMap;

use isthmus_mesh::model::{HttpMatch, Pattern, StringMatch, ingress};

use crate::resource::gateway_api::route::{GrpcMethod, Match, MatchType, Method, PathMatch, PathMatchType, ValueMatch};

/// Of two conditions that match, the one with the greater rank wins. The fields are in the order of their weight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    path: PathRank,
    has_method: bool,
    headers: usize,
    query_params: usize,
}

/// The numbers are lengths. The API leaves the place of expressions open; this is Istio's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PathRank {
    Expression(usize),
    Prefix(usize),
    Exact,
    Grpc { service: usize, method: usize },
}

impl Rank {
    /// Returns numbers that sort as the rank does, for the proxies.
    pub(crate) fn numbers(self) -> ingress::Rank {
        let [kind, first, second] = match self.path {
            PathRank::Expression(length) => [0, length, 0],
            PathRank::Prefix(length) => [1, length, 0],
            PathRank::Exact => [2, 0, 0],
            PathRank::Grpc { service, method } => [3, service, method],
        };
        [kind, first, second, self.has_method.into(), self.headers, self.query_params]
    }
}

/// Fails for an invalid regular expression.
pub(crate) fn translate(condition: &Match) -> Result<(Rank, HttpMatch), String> {
    let by_path = || path(&condition.path.clone().unwrap_or_default());
    let ((path, uri), method) = match &condition.method {
        Some(Method::Grpc(call)) => (grpc_path(call)?, None),
        Some(Method::Http(method)) => (by_path()?, Some(StringMatch::Exact(method.clone()))),
        None => (by_path()?, None),
    };
    let headers = values(&condition.headers, str::to_ascii_lowercase)?;
    let query_params = values(&condition.query_params, str::to_owned)?;
    let rank = Rank { path, has_method: method.is_some(), headers: headers.len(), query_params: query_params.len() };
    Ok((rank, HttpMatch { uri: Some(uri), method, headers, query_params, ..HttpMatch::default() }))
}

fn path(condition: &PathMatch) -> Result<(PathRank, StringMatch), String> {
    let value = condition.value.as_deref().unwrap_or("/");
    let prefix = value.trim_end_matches('/');
    Ok(match condition.kind {
        PathMatchType::Exact => (PathRank::Exact, StringMatch::Exact(value.into())),
        PathMatchType::PathPrefix => (PathRank::Prefix(prefix.len()), StringMatch::PathPrefix(prefix.into())),
        PathMatchType::RegularExpression => {
            (PathRank::Expression(value.len()), StringMatch::Regex(Pattern::new(value)?))
        }
    })
}

/// The path of a call is `/service/method`.
fn grpc_path(call: &GrpcMethod) -> Result<(PathRank, StringMatch), String> {
    let GrpcMethod { kind, service, method } = call;
    let expression = |name: &str| match kind {
        _ if name.is_empty() => "[^/]+".to_owned(),
        MatchType::Exact => regex::escape(name),
        MatchType::RegularExpression => format!("(?:{})", name.trim_start_matches('^').trim_end_matches('$')),
    };
    let uri = match (kind, service.is_empty(), method.is_empty()) {
        (MatchType::Exact, false, false) => StringMatch::Exact(format!("/{service}/{method}")),
        (MatchType::Exact, false, true) => StringMatch::Prefix(format!("/{service}/")),
        _ => StringMatch::Regex(Pattern::new(&format!("/{}/{}", expression(service), expression(method)))?),
    };
    Ok((PathRank::Grpc { service: service.len(), method: method.len() }, uri))
}

fn values(conditions: &[ValueMatch], key: fn(&str) -> String) -> Result<BTreeMap<String, StringMatch>, String> {
    let translate = |condition: &ValueMatch| {
        let value = match condition.kind {
            MatchType::Exact => StringMatch::Exact(condition.value.clone()),
            MatchType::RegularExpression => StringMatch::Regex(Pattern::new(&condition.value)?),
        };
        Ok((key(&condition.name), value))
    };
    // In reverse, so that the first of two with one name stays.
    conditions.iter().rev().map(translate).collect()
}
