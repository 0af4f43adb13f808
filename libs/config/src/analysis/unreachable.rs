//! Finds the rules of a VirtualService that no request reaches, because an earlier one matches all their requests.

use std::collections::BTreeMap;

use super::message::{Code, Level};
use crate::resource::istio::{HttpMatch, StringMatch, VirtualServiceSpec};

/// Each condition is compared with this many of the first ones.
const MAX_COMPARED: usize = 1000;

/// Returns level and code, field and reason of each rule or condition without effect.
pub(super) fn find(spec: &VirtualServiceSpec) -> Vec<((Level, Code), (String, String))> {
    let everything = [HttpMatch::default()];
    let (mut earlier, mut found) = (Vec::<(usize, &HttpMatch)>::new(), vec![]);
    for (index, rule) in spec.http.iter().enumerate() {
        let conditions = if rule.matches.is_empty() { &everything[..] } else { &rule.matches };
        let taker = |later| earlier.iter().take(MAX_COMPARED).find(|(_, first)| covers(first, later)).map(|one| one.0);
        let taken: Vec<_> = conditions.iter().enumerate().filter_map(|(at, one)| Some((at, taker(one)?))).collect();
        match taken.iter().map(|(_, by)| by).min() {
            Some(by) if taken.len() == conditions.len() => {
                let reason =
                    format!("no request reaches it, because earlier rules match first; move it above spec.http[{by}]");
                found.push(((Level::Warning, Code::UNREACHABLE_RULE), (format!("spec.http[{index}]"), reason)));
            }
            _ => found.extend(taken.iter().map(|(at, by)| {
                let reason = format!("spec.http[{by}] takes all requests that it matches");
                ((Level::Info, Code::INEFFECTIVE_MATCH), (format!("spec.http[{index}].match[{at}]"), reason))
            })),
        }
        // What the rules of a delegate do not match goes on to the next rule.
        if !rule.route.is_empty() || rule.redirect.is_some() || rule.direct_response.is_some() {
            earlier.extend(conditions.iter().map(|condition| (index, condition)));
        }
    }
    found
}

/// Returns true if `first` surely matches every request that `later` matches.
fn covers(first: &HttpMatch, later: &HttpMatch) -> bool {
    let all = |first: &BTreeMap<String, StringMatch>, later: &BTreeMap<_, _>| {
        first.iter().all(|(name, text)| covers_text(Some(text), later.get(name)))
    };
    let uri = first.uri.as_ref().filter(|uri| uri.prefix.as_deref() != Some("/"));
    let texts = [(&first.scheme, &later.scheme), (&first.method, &later.method), (&first.authority, &later.authority)];
    covers_text(uri, later.uri.as_ref().filter(|_| first.ignore_uri_case || !later.ignore_uri_case))
        && texts.iter().all(|(first, later)| covers_text(first.as_ref(), later.as_ref()))
        && all(&first.headers, &later.headers)
        && all(&first.query_params, &later.query_params)
        && first.without_headers.iter().all(|(name, text)| later.without_headers.get(name) == Some(text))
        && first.source_labels.iter().all(|(name, value)| later.source_labels.get(name) == Some(value))
        && (first.port.is_none() || first.port == later.port)
        && (first.source_namespace.is_none() || first.source_namespace == later.source_namespace)
        && (first.gateways.is_empty() || first.gateways == later.gateways)
}

fn covers_text(first: Option<&StringMatch>, later: Option<&StringMatch>) -> bool {
    let Some((first, later)) = first.zip(later) else { return first.is_none() };
    let texts = first.prefix.as_ref().zip(later.prefix.as_ref().or(later.exact.as_ref()));
    first == later || texts.is_some_and(|(prefix, text)| text.starts_with(prefix))
}
