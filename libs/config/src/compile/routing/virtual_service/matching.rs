//! Converts the conditions of a VirtualService.

use std::collections::BTreeMap;

use isthmus_mesh::model::{ClaimMatch, HttpMatch, SourceMatch, StreamMatch, StringMatch};

use crate::resource::istio;

pub(super) fn http(condition: &istio::HttpMatch) -> HttpMatch {
    let headers = |headers: &BTreeMap<String, istio::StringMatch>| {
        let real = headers.iter().filter(|(name, _)| istio::claim_path(name).is_none());
        real.map(|(name, value)| (name.to_ascii_lowercase(), text(value))).collect()
    };
    let part = |part: &Option<istio::StringMatch>| part.as_ref().map(text).filter(|text| *text != StringMatch::Present);
    HttpMatch {
        uri: part(&condition.uri),
        method: part(&condition.method),
        headers: headers(&condition.headers),
        port: condition.port.filter(|port| *port != 0),
        ignore_uri_case: condition.ignore_uri_case,
        scheme: part(&condition.scheme),
        authority: part(&condition.authority),
        without_headers: headers(&condition.without_headers),
        claims: claims(condition).collect(),
        query_params: condition.query_params.iter().map(|(name, value)| (name.clone(), text(value))).collect(),
        source: SourceMatch { namespace: condition.source_namespace.clone(), labels: condition.source_labels.clone() },
        name: condition.name.clone(),
    }
}

pub(super) fn stream(condition: &istio::StreamMatch) -> StreamMatch {
    StreamMatch {
        sni_hosts: condition.sni_hosts.iter().map(|host| host.to_ascii_lowercase()).collect(),
        destination_subnets: condition
            .destination_subnets
            .iter()
            .filter_map(|text| istio::parse_subnet(text))
            .collect(),
        port: condition.port.filter(|port| *port != 0),
        source: SourceMatch { namespace: condition.source_namespace.clone(), labels: condition.source_labels.clone() },
    }
}

pub(crate) fn text(written: &istio::StringMatch) -> StringMatch {
    match (&written.exact, &written.prefix, written.pattern()) {
        (Some(exact), ..) => StringMatch::Exact(exact.clone()),
        (_, Some(prefix), _) => StringMatch::Prefix(prefix.clone()),
        (.., Some(pattern)) => StringMatch::Regex(pattern.clone()),
        _ => StringMatch::Present,
    }
}

/// Returns the conditions on a JWT, which Istio writes among those on headers.
pub(super) fn claims(condition: &istio::HttpMatch) -> impl Iterator<Item = ClaimMatch> {
    [(&condition.headers, false), (&condition.without_headers, true)].into_iter().flat_map(|(headers, is_inverted)| {
        headers.iter().filter_map(move |(name, value)| {
            Some(ClaimMatch { path: istio::claim_path(name)?, value: text(value), is_inverted })
        })
    })
}
