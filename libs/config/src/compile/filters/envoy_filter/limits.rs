//! Translates Envoy's local and global rate limits, with their defaults.

use std::time::Duration;

use isthmus_mesh::model::filter::{
    Action, Bucket, DescriptorEntry, DescriptorRule, GlobalLimit, LocalLimit, Property, QuotaHeaders, Rejection,
};

use super::{
    clusters::Clusters,
    headers, matching,
    node::{Node, Translated},
};

/// Envoy's limit for a call to the rate limit service.
const DEFAULT_TIMEOUT: Duration = Duration::from_millis(20);
const STATUSES: [(&str, u16); 6] = [
    ("TooManyRequests", Rejection::TOO_MANY_REQUESTS),
    ("BadRequest", 400),
    ("Unauthorized", 401),
    ("Forbidden", 403),
    ("InternalServerError", 500),
    ("ServiceUnavailable", 503),
];

pub(super) fn global(config: &Node<'_>, clusters: &Clusters<'_>) -> Translated<Action> {
    config.ignore(&["stat_prefix"]);
    config.get("request_type").choice(&[("both", ())])?;
    config.at("rate_limit_service.transport_api_version").choice(&[("V3", ()), ("AUTO", ())])?;
    let service = config.at("rate_limit_service.grpc_service");
    let (host, port) = clusters.grpc_address(&service)?;
    let mut rejection = rejection(config, "rate_limited_status.code", "")?;
    if !config.get("disable_x_envoy_ratelimited_header").flag_or(false)? {
        rejection.headers.set.insert(Rejection::MARK.into(), "true".into());
    }
    Ok(Action::GlobalLimit(GlobalLimit {
        host,
        port,
        domain: config.get("domain").text()?,
        stage: config.get("stage").number_or(0)?,
        timeout: config.get("timeout").or(service.get("timeout")).optional(Node::duration)?.unwrap_or(DEFAULT_TIMEOUT),
        fails_closed: config.get("failure_mode_deny").flag_or(false)?,
        rejection,
    }))
}

pub(super) fn local(name: String, config: &Node<'_>) -> Translated<Action> {
    config.ignore(&["stat_prefix", "max_dynamic_descriptors"]);
    config.get("local_rate_limit_per_downstream_connection").choice(&[("false", ())])?;
    let entry = |entry: &Node<'_>| Ok((entry.get("key").text()?, entry.get("value").text_or("")?));
    let descriptor = |one: &Node<'_>| Ok((one.get("entries").each(entry)?, bucket(&one.get("token_bucket"))?));
    Ok(Action::LocalLimit(LocalLimit {
        name,
        bucket: config.get("token_bucket").optional(bucket)?,
        descriptors: config.get("descriptors").each(descriptor)?,
        always_uses_bucket: config.get("always_consume_default_token_bucket").flag_or(true)?,
        rules: rules(&config.get("rate_limits"))?,
        stage: config.get("stage").number_or(0)?,
        enabled_percent: percent(&config.get("filter_enabled"))?,
        enforced_percent: percent(&config.get("filter_enforced"))?,
        rejection: rejection(config, "status.code", "local_rate_limited")?,
    }))
}

fn bucket(written: &Node<'_>) -> Translated<Bucket> {
    let (requests, burst) = (written.get("tokens_per_fill").number_or(1)?, written.get("max_tokens").number()?);
    Ok(Bucket { requests, period: written.get("fill_interval").duration()?, burst })
}

fn percent(written: &Node<'_>) -> Translated<f64> {
    written.ignore(&["runtime_key"]);
    let scale =
        written.at("default_value.denominator").choice(&[("HUNDRED", 1.0), ("TEN_THOUSAND", 1e2), ("MILLION", 1e4)])?;
    Ok(f64::from(written.at("default_value.numerator").number_or(0)?) / scale)
}

fn rejection(config: &Node<'_>, status_field: &str, body: &str) -> Translated<Rejection> {
    let status = config.at(status_field);
    let status = status.number().or_else(|_| status.choice(&STATUSES))?;
    let is_exhausted = config.get("rate_limited_as_resource_exhausted").flag_or(false)?;
    let styles = [("OFF", None), ("DRAFT_VERSION_03", Some(QuotaHeaders::Envoy))];
    Ok(Rejection {
        status: if (400..600).contains(&status) { status } else { Rejection::TOO_MANY_REQUESTS },
        grpc_status: is_exhausted.then_some(Rejection::RESOURCE_EXHAUSTED),
        body: body.into(),
        headers: headers::of_reply(&config.get("response_headers_to_add"))?,
        quota_headers: config.get("enable_x_ratelimit_headers").choice(&styles)?,
    })
}

/// Translates `rate_limits`.
pub(super) fn rules(list: &Node<'_>) -> Translated<Vec<DescriptorRule>> {
    list.each(|rule| {
        Ok(DescriptorRule { stage: rule.get("stage").number_or(0)?, entries: rule.get("actions").each(entry)? })
    })
}

fn entry(written: &Node<'_>) -> Translated<(String, DescriptorEntry)> {
    let kinds = ["request_headers", "query_parameters", "remote_address", "generic_key", "header_value_match"];
    let Some(kind) = kinds.into_iter().find(|kind| !written.get(kind).is_absent()) else {
        return written.refuse(format!("this action is not translated; these are: {}", kinds.join(", ")));
    };
    let action = written.get(kind);
    let (key, value) = (action.get("descriptor_key"), || action.get("descriptor_value").text());
    let of_request = |property| {
        let is_optional = action.get("skip_if_absent").flag_or(false)?;
        Ok((key.text()?, if is_optional { DescriptorEntry::Optional } else { DescriptorEntry::Required }(property)))
    };
    match kind {
        "request_headers" => of_request(Property::Header(action.get("header_name").text()?.to_ascii_lowercase())),
        "query_parameters" => of_request(Property::QueryParameter(action.get("query_parameter_name").text()?)),
        "remote_address" => Ok((kind.into(), DescriptorEntry::Required(Property::ClientAddress))),
        "generic_key" => Ok((key.text_or(kind)?, DescriptorEntry::If(vec![], value()?))),
        _ => {
            let entry =
                if action.get("expect_match").flag_or(true)? { DescriptorEntry::If } else { DescriptorEntry::Unless };
            Ok((key.text_or("header_match")?, entry(matching::headers(&action.get("headers"))?, value()?)))
        }
    }
}
