//! Translates the `match` of a patch, which names parts of the configuration that Istio generates, and Envoy's own
//! matchers into conditions on requests.

use isthmus_mesh::{
    model::{
        Pattern, StringMatch,
        filter::{Condition, Direction, Level, Property, SIDECAR_GATEWAY},
    },
    ports,
};

use super::node::{Node, Translated};
use crate::compile::filters::rate_limit::host;

pub(crate) const ALL_DIRECTIONS: [Direction; 3] = [Direction::Inbound, Direction::Outbound, Direction::Ingress];
const CONTEXTS: [(&str, &[Direction]); 4] = [
    ("ANY", &ALL_DIRECTIONS),
    ("SIDECAR_INBOUND", &[Direction::Inbound]),
    ("SIDECAR_OUTBOUND", &[Direction::Outbound]),
    ("GATEWAY", &[Direction::Ingress]),
];
const COMPARISONS: [&str; 5] = ["exact", "prefix", "suffix", "contains", "safe_regex"];
/// The network filters that a patch may name, each with whether it is the one for HTTP.
pub(super) const NETWORK_FILTERS: [(&str, bool); 4] = [
    ("envoy.filters.network.http_connection_manager", true),
    ("envoy.http_connection_manager", true),
    ("envoy.filters.network.tcp_proxy", false),
    ("envoy.tcp_proxy", false),
];

/// Returns the directions of the context of a patch.
pub(super) fn directions(written: &Node<'_>) -> Translated<Vec<Direction>> {
    Ok(written.get("context").choice(&CONTEXTS)?.to_vec())
}

/// Returns the requests that a patch is for.
pub(super) fn scope(written: &Node<'_>, level: Level) -> Translated<(Vec<Direction>, Vec<Condition>)> {
    let mut directions = directions(written)?;
    let is_ingress = directions == [Direction::Ingress];
    // Istio's ingress listens for the ports 80 and 443 on 8080 and 8443, and patches name those.
    let port = |property, number: u16| {
        let public = (is_ingress && matches!(number, 8080 | 8443)).then(|| number - 8000);
        Condition::equals(property, public.into_iter().chain([number]))
    };
    let part = written.get(if level == Level::Listener { "listener" } else { "route_configuration" });
    let mut number = part.get("port_number").optional(Node::number)?.filter(|number| *number != 0);
    // Istio's listener on this port takes the inbound connections of all ports.
    if number == Some(ports::INBOUND) && directions.contains(&Direction::Inbound) {
        directions = vec![Direction::Inbound];
        number = None;
    }
    let mut conditions = Vec::from_iter(number.map(|number| port(Property::TargetPort, number)));
    if level == Level::Listener {
        match part.get("name").text_or("")?.as_str() {
            "" => {}
            "virtualInbound" => directions.retain(|direction| *direction == Direction::Inbound),
            name => {
                let Some(Ok(number)) = name.strip_prefix("0.0.0.0_").map(str::parse) else {
                    return part.get("name").refuse("no listener has such a name; write portNumber");
                };
                directions.retain(|direction| *direction != Direction::Inbound);
                conditions.push(port(Property::TargetPort, number));
            }
        }
        if directions.is_empty() {
            return part.get("name").refuse("this context has no such listener; write portNumber");
        }
        let number = part.at("filter_chain.destination_port").optional(Node::number)?;
        conditions.extend(number.map(|number| port(Property::TargetPort, number)));
        part.at("filter_chain.filter.name").choice(&NETWORK_FILTERS)?;
        part.at("filter_chain.filter").ignore(&["sub_filter"]);
        return Ok((directions, conditions));
    }
    conditions.extend(gateway(&part.get("gateway"))?);
    let routes = part.get("name");
    if let Some(name) = routes.optional(Node::text)? {
        // Istio names the routes of a gateway `http.PORT`, and the outbound ones of a sidecar by their port alone.
        let (direction, number) = match name.strip_prefix("http.") {
            Some(number) => (Direction::Ingress, number),
            None => (Direction::Outbound, name.as_str()),
        };
        let Some(number) = number.parse().ok().filter(|_| directions.contains(&direction)) else {
            return routes.refuse("this context has no routes of such a name; write portNumber or vhost.name");
        };
        directions = vec![direction];
        conditions.push(port(Property::TargetPort, number));
    }
    if let Some((name, number)) = virtual_host(&part.at("vhost.name"))? {
        directions.retain(|direction| (*direction == Direction::Inbound) == name.is_none());
        conditions.push(port(Property::Port, number));
        conditions.extend(name.map(|name| Condition::new(Property::Host, [host(&name)])));
    }
    part.at("vhost.route.action").choice(&[("ANY", ()), ("ROUTE", ())])?;
    let route = part.at("vhost.route.name").text_or("")?;
    if level == Level::Route && !route.is_empty() && (route != "default" || directions != [Direction::Inbound]) {
        directions.retain(|direction| *direction != Direction::Inbound || route == "default");
        conditions.push(Condition::equals(Property::RouteName, [route]));
    }
    if directions.is_empty() {
        return written
            .refuse("it matches nothing; SIDECAR_INBOUND has the host inbound|http|PORT with the route default");
    }
    Ok((directions, conditions))
}

fn gateway(written: &Node<'_>) -> Translated<Option<Condition>> {
    let name = written.text_or("")?;
    if name.is_empty() {
        return Ok(None);
    }
    if !name.contains('/') || name.contains("istio-autogenerated") {
        return written.refuse("write NAMESPACE/NAME of an Istio Gateway, or else match by portNumber or vhost.name");
    }
    // Istio does not read this field for sidecars, so the patch applies to those of its context.
    Ok(Some(Condition::equals(Property::Gateway, [name.as_str(), SIDECAR_GATEWAY])))
}

/// Returns the server name that the connections of a patch must have.
pub(super) fn server_name(written: &Node<'_>) -> Translated<Option<StringMatch>> {
    written.at("listener.filter_chain.sni").optional(|name| Ok(host(&name.text()?)))
}

/// Reads `host:port`, or `inbound|http|port`, which has no host.
pub(super) fn virtual_host(written: &Node<'_>) -> Translated<Option<(Option<String>, u16)>> {
    let name = written.text_or("")?;
    match name.rsplit_once([':', '|']).map(|(host, port)| (host, port.parse())) {
        Some((host, Ok(port))) => Ok(Some(((host != "inbound|http").then(|| host.to_owned()), port))),
        _ if name.is_empty() => Ok(None),
        _ => written.refuse("no virtual host has such a name; write HOST:PORT or inbound|http|PORT"),
    }
}

/// Translates a `RouteMatch`.
pub(super) fn route(written: &Node<'_>) -> Translated<Vec<Condition>> {
    Ok([vec![Condition::new(Property::Path, [path(written)?])], beside_path(written)?].concat())
}

/// Translates the path of a `RouteMatch`.
pub(super) fn path(written: &Node<'_>) -> Translated<StringMatch> {
    let ignores_case = !written.get("case_sensitive").flag_or(true)?;
    if let Some(prefix) = written.get("path_separated_prefix").optional(Node::text)? {
        let flags = if ignores_case { "(?i)" } else { "" };
        let expression = format!("{flags}{}(/.*)?", regex::escape(prefix.trim_end_matches('/')));
        return Pattern::new(&expression).map(StringMatch::Regex).or_else(|reason| written.refuse(reason));
    }
    let kinds = [("path", "exact"), ("prefix", "prefix"), ("safe_regex", "safe_regex")];
    let path =
        kinds.into_iter().find_map(|(field, kind)| comparison(&written.get(field), kind, ignores_case).transpose());
    path.unwrap_or_else(|| written.refuse("write path, prefix or safe_regex"))
}

/// Translates the headers and query parameters of a `RouteMatch`.
pub(super) fn beside_path(written: &Node<'_>) -> Translated<Vec<Condition>> {
    let parameters = written.get("query_parameters").each(|parameter| {
        parameter.get("present_match").choice(&[("true", ())])?;
        let value = parameter.get("string_match").optional(string)?.unwrap_or(StringMatch::Present);
        Ok(Condition::new(Property::QueryParameter(parameter.get("name").text()?), [value]))
    })?;
    Ok([headers(&written.get("headers"))?, parameters].concat())
}

/// Translates a `StringMatcher`.
pub(super) fn string(written: &Node<'_>) -> Translated<StringMatch> {
    let ignores_case = written.get("ignore_case").flag_or(false)?;
    let found = COMPARISONS.into_iter().find_map(|kind| comparison(&written.get(kind), kind, ignores_case).transpose());
    found.unwrap_or_else(|| written.refuse(format!("write one of {}", COMPARISONS.join(", "))))
}

/// Translates a list of `HeaderMatcher`.
pub(super) fn headers(list: &Node<'_>) -> Translated<Vec<Condition>> {
    Ok(list.each(header)?.concat())
}

/// Translates a `HeaderMatcher`.
pub(super) fn header(written: &Node<'_>) -> Translated<Vec<Condition>> {
    let property = Property::Header(written.get("name").text()?.to_ascii_lowercase());
    let (is_negated, string) = (written.get("invert_match").flag_or(false)?, written.get("string_match"));
    let ignores_case = string.get("ignore_case").flag_or(false)?;
    let value = COMPARISONS.into_iter().find_map(|kind| {
        comparison(&string.get(kind).or(written.get(&format!("{kind}_match"))), kind, ignores_case).transpose()
    });
    let present = Condition::new(property.clone(), [StringMatch::Present]);
    Ok(match value.transpose()? {
        // Even an inverted comparison needs the header.
        Some(value) => vec![present, Condition { property, any_of: vec![value], is_negated }],
        None => vec![Condition { is_negated: is_negated == written.get("present_match").flag_or(true)?, ..present }],
    })
}

fn comparison(written: &Node<'_>, kind: &str, ignores_case: bool) -> Translated<Option<StringMatch>> {
    written.optional(|written| {
        let expression = match kind {
            "exact" if !ignores_case => return written.text().map(StringMatch::Exact),
            "prefix" if !ignores_case => return written.text().map(StringMatch::Prefix),
            "safe_regex" => {
                written.ignore(&["google_re2"]);
                written.get("regex").text()?
            }
            _ => {
                let any = |open| if kind == open || kind == "contains" { ".*" } else { "" };
                let flags = if ignores_case { "(?i)" } else { "" };
                [flags, any("suffix"), &regex::escape(&written.text()?), any("prefix")].concat()
            }
        };
        Pattern::new(&expression).map(StringMatch::Regex).or_else(|reason| written.refuse(reason))
    })
}
