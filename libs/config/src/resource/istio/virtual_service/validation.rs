//! The combinations of fields that Istio refuses in a VirtualService, and values that cannot be sent in HTTP.

use std::fmt::Display;

use isthmus_mesh::re2::Pattern;

use super::{
    CorsPolicy, Destination, DirectResponse, Fault, Headers, HttpMatch, HttpRedirect, HttpRetry, HttpRewrite,
    HttpRoute, MESH, Percent, RouteDestination, StreamRoute, StringMatch, VirtualServiceSpec, grpc_status,
    parse_subnet,
};

/// The largest body of a direct response, as in Istio. Every proxy that applies the route holds it.
const MAX_BODY_BYTES: usize = 1024 * 1024;
const MAX_MIRRORS: usize = 16;
const RETRY_CONDITIONS: &str = "5xx, gateway-error, reset, reset-before-request, connect-failure, retriable-4xx, \
    refused-stream, retriable-status-codes, retriable-headers, envoy-ratelimited, http3-post-connect-failure, cancelled, \
    deadline-exceeded, internal, resource-exhausted, unavailable";

/// Collects the errors of a field and of those in it.
struct At<'a> {
    path: String,
    errors: &'a mut Vec<(String, String)>,
}

impl At<'_> {
    fn field(&mut self, name: impl Display) -> At<'_> {
        At { path: format!("{}.{name}", self.path), errors: self.errors }
    }

    fn refuse_if(&mut self, is_wrong: bool, reason: impl Display) {
        if is_wrong {
            self.errors.push((self.path.clone(), reason.to_string()));
        }
    }

    fn unsupported(&mut self, name: &str, value: &Option<String>, instead: &str) {
        self.field(name).refuse_if(value.is_some(), format_args!("it is unsupported, as in Istio; use {instead}"));
    }

    fn each<T>(&mut self, name: &str, items: &[T], check: impl Fn(&mut At<'_>, &T)) {
        items
            .iter()
            .enumerate()
            .for_each(|(index, item)| check(&mut self.field(format_args!("{name}[{index}]")), item));
    }

    fn optional<T: ?Sized>(&mut self, name: &str, value: Option<&T>, check: impl FnOnce(&mut At<'_>, &T)) {
        value.inspect(|value| check(&mut self.field(name), value));
    }

    fn exclusive<const N: usize>(&mut self, fields: [(&str, bool); N]) {
        let set: Vec<_> = fields.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect();
        self.refuse_if(set.len() > 1, format_args!("it has {}; only one of them is possible", set.join(" and ")));
    }
}

impl VirtualServiceSpec {
    /// Returns all errors, each with the path of its field.
    pub(crate) fn validation_errors(&self) -> Vec<(String, String)> {
        let mut errors = vec![];
        let mut at = At { path: "spec".into(), errors: &mut errors };
        let needs_hosts = !(self.gateways.is_empty() && self.tcp.is_empty() && self.tls.is_empty())
            || self.http.iter().any(|rule| rule.delegate.is_some());
        at.field("hosts").refuse_if(
            self.is_delegate() && needs_hosts,
            "without hosts it is a delegate, which has no gateways, tcp, tls or delegate of its own; name its hosts",
        );
        let is_for_mesh_only = self.gateways.iter().all(|name| name == MESH);
        at.each("hosts", &self.hosts, |at, host| {
            at.refuse_if(host.rfind('*').is_some_and(|index| index > 0), "a wildcard can only be the first character");
            at.refuse_if(host == "*" && is_for_mesh_only, "the host * is only for gateways; name one in spec.gateways");
        });
        at.each("exportTo", &self.export_to, |at, name| {
            let is_valid =
                ["*", "."].contains(&name.as_str()) || isthmus_mesh::name::ServiceName::new(name, "a").is_ok();
            at.refuse_if(!is_valid, format_args!("{name:?} is neither a namespace nor . or *"));
        });
        at.each("http", &self.http, http_route);
        at.each("tls", &self.tls, |at, rule| stream_route(at, rule, true));
        at.each("tcp", &self.tcp, |at, rule| stream_route(at, rule, false));
        errors
    }
}

fn http_route(at: &mut At<'_>, rule: &HttpRoute) {
    let (redirects, responds) =
        (("redirect", rule.redirect.is_some()), ("directResponse", rule.direct_response.is_some()));
    at.exclusive([("route", !rule.route.is_empty()), redirects, responds, ("delegate", rule.delegate.is_some())]);
    at.exclusive([("rewrite", rule.rewrite.is_some()), if redirects.1 { redirects } else { responds }]);
    at.exclusive([("mirror", rule.mirror.is_some()), ("mirrors", !rule.mirrors.is_empty())]);
    at.each("match", &rule.matches, http_match);
    destinations(at, &rule.route);
    at.optional("redirect", rule.redirect.as_ref(), redirect);
    at.optional("directResponse", rule.direct_response.as_ref(), direct_response);
    at.optional("rewrite", rule.rewrite.as_ref(), rewrite);
    at.optional("retries.retryOn", rule.retries.as_ref(), retry_on);
    at.optional("fault", rule.fault.as_ref(), fault);
    at.optional("corsPolicy", rule.cors_policy.as_ref(), cors);
    at.optional("headers", rule.headers.as_ref(), headers);
    at.optional("mirror", rule.mirror.as_ref(), destination);
    at.optional("mirrorPercentage", rule.mirror_percentage.as_ref(), percent);
    at.optional("mirrorPercent", rule.mirror_percent.as_ref(), whole_percent);
    at.field("mirrors").refuse_if(rule.mirrors.len() > MAX_MIRRORS, format_args!("the limit is {MAX_MIRRORS} mirrors"));
    at.each("mirrors", &rule.mirrors, |at, mirror| {
        destination(&mut at.field("destination"), &mirror.destination);
        at.optional("percentage", mirror.percentage.as_ref(), percent);
    });
}

fn stream_route(at: &mut At<'_>, rule: &StreamRoute, is_tls: bool) {
    at.refuse_if(is_tls && rule.matches.is_empty(), "a rule for TLS needs a match with sniHosts");
    at.each("match", &rule.matches, |at, condition| {
        let reason = if is_tls { "it needs sniHosts" } else { "sniHosts is only for rules under tls" };
        at.refuse_if(condition.sni_hosts.is_empty() == is_tls, reason);
        at.each("destinationSubnets", &condition.destination_subnets, |at, text| {
            at.refuse_if(parse_subnet(text).is_none(), format_args!("{text:?} is not a subnet such as 10.1.0.0/16"));
        });
    });
    at.refuse_if(rule.route.is_empty(), "it needs a route with a destination");
    at.each("route", &rule.route, |at, to| at.refuse_if(to.headers.is_some(), "headers is only for rules under http"));
    destinations(at, &rule.route);
}

fn http_match(at: &mut At<'_>, condition: &HttpMatch) {
    let HttpMatch { uri, scheme, method, authority, headers, without_headers, query_params, .. } = condition;
    for (name, text) in [("uri", uri), ("scheme", scheme), ("method", method), ("authority", authority)] {
        at.optional(name, text.as_ref(), string_match);
    }
    for (name, texts) in [("headers", headers), ("withoutHeaders", without_headers), ("queryParams", query_params)] {
        texts.iter().for_each(|(key, text)| string_match(&mut at.field(format_args!("{name}.{key}")), text));
    }
}

fn string_match(at: &mut At<'_>, text: &StringMatch) {
    at.exclusive([("exact", text.exact.is_some()), ("prefix", text.prefix.is_some()), ("regex", text.regex.is_some())]);
    at.optional("regex", text.pattern(), pattern);
}

fn pattern(at: &mut At<'_>, pattern: &Pattern) {
    if let Err(reason) = Pattern::new(pattern.as_str()) {
        at.refuse_if(true, reason);
    }
}

fn destinations(at: &mut At<'_>, route: &[RouteDestination]) {
    let has_no_weights = route.len() > 1 && route.iter().all(|to| to.weight.unwrap_or_default() == 0);
    at.field("route").refuse_if(has_no_weights, "the weights of its destinations add up to 0; give each a weight");
    at.each("route", route, |at, to| {
        destination(&mut at.field("destination"), &to.destination);
        at.optional("headers", to.headers.as_ref(), headers);
    });
}

fn destination(at: &mut At<'_>, to: &Destination) {
    at.refuse_if(to.host.is_empty(), "it needs a host");
    at.optional("port", to.port.as_ref(), |at, port| {
        at.refuse_if(port.number == 0, "it needs a number from 1 to 65535")
    });
}

fn redirect(at: &mut At<'_>, redirect: &HttpRedirect) {
    let HttpRedirect { uri, prefix_rewrite, authority, port, derive_port, scheme, redirect_code } = redirect;
    let changes_nothing = *redirect == HttpRedirect { redirect_code: *redirect_code, ..HttpRedirect::default() };
    at.refuse_if(changes_nothing, "it leads to the same address; set uri, authority, scheme or port");
    at.exclusive([("uri", is_set(uri)), ("prefixRewrite", is_set(prefix_rewrite))]);
    at.exclusive([("port", port.is_some()), ("derivePort", derive_port.is_some())]);
    for (name, text) in [("authority", authority), ("scheme", scheme)] {
        at.optional(name, text.as_deref(), part_of_url);
    }
    at.optional("redirectCode", redirect_code.as_ref().filter(|code| **code != 0), |at, code| {
        at.refuse_if(!(300..400).contains(code), format_args!("{code} is not a status from 300 to 399"));
    });
}

fn direct_response(at: &mut At<'_>, response: &DirectResponse) {
    status(&mut at.field("status"), &response.status);
    let (mut at, body) = (at.field("body"), response.body.decode());
    at.exclusive([("string", response.body.string.is_some()), ("bytes", response.body.bytes.is_some())]);
    at.refuse_if(body.is_none(), "bytes is not base64");
    let length = body.unwrap_or_default().len();
    at.refuse_if(length > MAX_BODY_BYTES, format_args!("it has {length} bytes; the limit is {MAX_BODY_BYTES}"));
}

fn rewrite(at: &mut At<'_>, rewrite: &HttpRewrite) {
    at.refuse_if(*rewrite == HttpRewrite::default(), "it needs uri, uriRegexRewrite or authority");
    at.exclusive([("uri", is_set(&rewrite.uri)), ("uriRegexRewrite", rewrite.uri_regex_rewrite.is_some())]);
    at.optional("authority", rewrite.authority.as_deref(), part_of_url);
    at.optional("uriRegexRewrite", rewrite.uri_regex_rewrite.as_ref(), |at, regex| {
        at.refuse_if(regex.pattern.is_none(), "it needs match and rewrite");
        at.optional("match", regex.pattern.as_ref(), pattern);
    });
}

fn retry_on(at: &mut At<'_>, retries: &HttpRetry) {
    for word in retries.conditions() {
        let is_status = word.parse().is_ok_and(|status: u16| (100..600).contains(&status));
        let is_known = is_status || RETRY_CONDITIONS.split(", ").any(|known| known.eq_ignore_ascii_case(word));
        at.refuse_if(
            !is_known,
            format_args!("{word:?} is no retry condition; use an HTTP status or {RETRY_CONDITIONS}"),
        );
    }
}

fn fault(at: &mut At<'_>, fault: &Fault) {
    at.refuse_if(*fault == Fault::default(), "it needs delay or abort");
    at.optional("delay", fault.delay.as_ref(), |at, delay| {
        at.unsupported("exponentialDelay", &delay.exponential_delay, "fixedDelay");
        at.optional("percentage", delay.percentage.as_ref(), percent);
        at.optional("percent", delay.percent.as_ref(), whole_percent);
    });
    at.optional("abort", fault.abort.as_ref(), |at, abort| {
        at.exclusive([("httpStatus", abort.http_status.is_some()), ("grpcStatus", abort.grpc_status.is_some())]);
        at.unsupported("http2Error", &abort.http2_error, "httpStatus or grpcStatus");
        at.optional("httpStatus", abort.http_status.as_ref(), status);
        at.optional("grpcStatus", abort.grpc_status.as_deref(), |at, name| {
            at.refuse_if(
                grpc_status(name).is_none(),
                format_args!("{name:?} is not a gRPC status such as UNAVAILABLE"),
            );
        });
        at.optional("percentage", abort.percentage.as_ref(), percent);
    });
}

fn cors(at: &mut At<'_>, policy: &CorsPolicy) {
    at.each("allowOrigins", &policy.allow_origins, |at, origin| {
        at.refuse_if(*origin == StringMatch::default(), "it needs exact, prefix or regex");
        string_match(at, origin);
    });
    let CorsPolicy { allow_methods, allow_headers, expose_headers, .. } = policy;
    for (name, list) in
        [("allowMethods", allow_methods), ("allowHeaders", allow_headers), ("exposeHeaders", expose_headers)]
    {
        at.each(name, list, |at, text| header_value(at, text));
    }
}

fn headers(at: &mut At<'_>, headers: &Headers) {
    for (message, operations) in [("request", &headers.request), ("response", &headers.response)] {
        let mut at = at.field(message);
        at.each("remove", &operations.remove, |at, name| header_name(at, name));
        for (operation, values) in [("set", &operations.set), ("add", &operations.add)] {
            for (name, value) in values {
                let mut at = at.field(format_args!("{operation}.{name}"));
                if message == "request" && [":authority", "host"].iter().any(|host| name.eq_ignore_ascii_case(host)) {
                    part_of_url(&mut at, value);
                } else {
                    header_name(&mut at, name);
                    header_value(&mut at, value);
                }
            }
        }
    }
}

/// Refuses only the names that Istio refuses. Proxies skip the others that they cannot change, and a finding says so.
fn header_name(at: &mut At<'_>, name: &str) {
    at.refuse_if(name.is_empty() || name.starts_with(':'), format_args!("{name:?} is not the name of a header"));
    at.refuse_if(name.eq_ignore_ascii_case("host"), "a route can only set the host of a request");
}

fn header_value(at: &mut At<'_>, value: &str) {
    let has_control = value.trim().chars().any(|character| character.is_ascii_control() && character != '\t');
    at.refuse_if(has_control, "a header cannot have line breaks or other control characters; write it in one line");
}

/// In protobuf, an empty text is the same as none.
fn is_set(text: &Option<String>) -> bool {
    text.as_ref().is_some_and(|text| !text.is_empty())
}

fn part_of_url(at: &mut At<'_>, text: &str) {
    let is_valid = text.trim().bytes().all(|byte| byte.is_ascii_graphic());
    at.refuse_if(
        !is_valid,
        format_args!("{text:?} has characters that a host or scheme cannot have; write it in ASCII"),
    );
}

fn status(at: &mut At<'_>, status: &u16) {
    at.refuse_if(!(200..=600).contains(status), format_args!("{status} is not a status from 200 to 600"));
}

fn percent(at: &mut At<'_>, percent: &Percent) {
    at.refuse_if(!(0.0..=100.0).contains(&percent.value), format_args!("{} is not from 0 to 100", percent.value));
}

fn whole_percent(at: &mut At<'_>, value: &u32) {
    percent(at, &Percent { value: f64::from(*value) });
}
