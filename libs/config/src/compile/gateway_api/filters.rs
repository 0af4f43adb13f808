//! Translates filters to the actions of a route.

use std::{collections::BTreeMap, time::Duration};

use isthmus_mesh::{
    model::{
        Actions, Cors, HeaderChanges, HeaderOperations, PathRewrite, Pattern, Redirect, RedirectPort, StringMatch,
    },
    request::headers,
};

use super::problem::Problem;
use crate::resource::gateway_api::filter::{self, Filter, Header, HeaderModifier, PathModifier};

/// The API's default for `maxAge`.
const DEFAULT_MAX_AGE_SECONDS: u32 = 5;

/// Returns the actions of the rule at `path`, without its mirrors. An unsupported filter is an error: it may be the one
/// that keeps clients out.
pub(super) fn actions(filters: &[Filter], path: &str) -> Result<Actions, Problem> {
    let mut actions = Actions { headers: header_changes(filters), ..Actions::default() };
    for (index, filter) in filters.iter().enumerate() {
        let field = format!("{path}.filters[{index}]");
        if filter.extension_ref.is_some() || filter.external_auth.is_some() {
            let message = format!("{} is not supported, so the rule's requests get 500", filter.kind);
            return Err(Problem::invalid("InvalidKind", &field, message));
        }
        if let Some(rewrite) = &filter.url_rewrite {
            actions.rewrite_path = rewrite.path.as_ref().map(path_rewrite);
            actions.rewrite_authority = rewrite.hostname.as_ref().map(|host| host.as_str().into());
        }
        if let Some(settings) = &filter.cors {
            actions.cors = Some(cors(settings).map_err(|reason| Problem::invalid("UnsupportedValue", &field, reason))?);
        }
        if let Some(settings) = &filter.request_redirect {
            actions.redirect = Some(redirect(settings));
        }
    }
    Ok(actions)
}

/// Returns the changes of headers for the backend at `path`, which can have no other filters.
pub(super) fn backend_headers(filters: &[Filter], path: &str) -> Result<Option<Box<HeaderChanges>>, Problem> {
    if let Some(other) = filters.iter().find(|filter| !filter.kind.ends_with("HeaderModifier")) {
        let message =
            format!("{} is not supported on a backend, so its requests fail; move it to the rule", other.kind);
        return Err(Problem::invalid("UnsupportedValue", &format!("{path}.filters"), message));
    }
    Ok((!filters.is_empty()).then(|| header_changes(filters).into()))
}

/// Reports the changes of headers that proxies do not make.
pub(super) fn ignored_headers(filters: &[Filter], path: &str) -> Vec<Problem> {
    let HeaderChanges { request, response } = header_changes(filters);
    let changes = [request, response].into_iter().flat_map(|HeaderOperations { remove, set, add }| {
        remove.into_iter().map(|name| (name, String::new())).chain(set).chain(add)
    });
    let reasons = changes.filter_map(|(name, value)| headers::check(&name, &value).err());
    reasons.map(|reason| Problem::invalid("UnsupportedValue", &format!("{path}.filters"), reason)).collect()
}

fn header_changes(filters: &[Filter]) -> HeaderChanges {
    let request = filters.iter().find_map(|filter| filter.request_header_modifier.as_ref());
    let response = filters.iter().find_map(|filter| filter.response_header_modifier.as_ref());
    let [request, response] = [request, response].map(|modifier| modifier.map(operations).unwrap_or_default());
    HeaderChanges { request, response }
}

fn operations(modifier: &HeaderModifier) -> HeaderOperations {
    // The values are literal text, and the first of two with one name counts.
    let values = |headers: &[Header]| -> BTreeMap<_, _> {
        headers.iter().rev().map(|one| (one.name.to_ascii_lowercase(), one.value.replace('%', "%%"))).collect()
    };
    let remove = modifier.remove.iter().map(|name| name.to_ascii_lowercase()).collect();
    HeaderOperations { remove, set: values(&modifier.set), add: values(&modifier.add) }
}

fn path_rewrite(modifier: &PathModifier) -> PathRewrite {
    let absolute = |path: &str| format!("/{}", path.strip_prefix('/').unwrap_or(path));
    match modifier {
        PathModifier::ReplaceFullPath { replace_full_path: path } => PathRewrite::Whole(absolute(path)),
        PathModifier::ReplacePrefixMatch { replace_prefix_match: path } => PathRewrite::Matched(absolute(path)),
    }
}

fn redirect(settings: &filter::Redirect) -> Redirect {
    let derived = if settings.scheme.is_some() { RedirectPort::Scheme } else { RedirectPort::Listener };
    Redirect {
        status: settings.status_code.unwrap_or(302),
        scheme: settings.scheme.clone(),
        authority: settings.hostname.as_ref().map(|host| host.as_str().into()),
        port: settings.port.map_or(derived, RedirectPort::Number),
        path: settings.path.as_ref().map(path_rewrite),
    }
}

fn cors(settings: &filter::Cors) -> Result<Cors, String> {
    Ok(Cors {
        allow_origins: settings.allow_origins.iter().map(|text| origin(text)).collect::<Result<_, _>>()?,
        allow_methods: settings.allow_methods.clone(),
        allow_headers: settings.allow_headers.clone(),
        expose_headers: settings.expose_headers.clone(),
        max_age: Some(Duration::from_secs(settings.max_age.unwrap_or(DEFAULT_MAX_AGE_SECONDS).into())),
        allow_credentials: settings.allow_credentials,
        forward_unmatched: false,
    })
}

fn origin(text: &str) -> Result<StringMatch, String> {
    // Browsers leave out the default port.
    let text = text.strip_suffix(if text.starts_with("https:") { ":443" } else { ":80" }).unwrap_or(text);
    if text == "*" || !text.contains('*') {
        return Ok(StringMatch::Exact(text.into()));
    }
    Pattern::new(&regex::escape(text).replace(r"\*", "[^/:]+")).map(StringMatch::Regex)
}
