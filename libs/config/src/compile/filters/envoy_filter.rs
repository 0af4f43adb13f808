//! Translates an EnvoyFilter that only sets something that the proxy has.
//!
//! Each field of a patch is either read by a translation or refuses the whole object, so nothing is ignored in silence.
//!
//! | module | translates |
//! | --- | --- |
//! | `node` | nothing: it reads protobuf's JSON and knows what was not read |
//! | `matching` | the `match` of a patch, and Envoy's matchers |
//! | `limits` | `local_ratelimit`, `ratelimit` and descriptors |
//! | `headers`, `header_scripts` | changes of headers, and the scripts that do no more than that |
//! | `lua` | the Lua filter |
//! | `placement` | where a filter is inserted |
//! | `replies` | direct responses and `local_reply_config` |
//! | `connections` | the PROXY protocol, trusted hops, the request ID and idle timeouts |
//! | `http_options`, `transport` | the options of HTTP, and those of TLS and TCP |
//! | `access_logs` | `access_log` |
//! | `authorization`, `metadata` | `ext_authz`, and the metadata that it waits for |
//! | `authentication`, `jwt_provider` | `jwt_authn` |
//! | `compression`, `decompression` | `compressor` and `decompressor` |
//! | `switches` | the settings of routes that turn these filters and scripts on or off |
//! | `clusters` | the addresses of the servers that filters call |
//! | `versions` | `match.proxy` |
//! | `equivalents` | nothing: it names what to use in place of a refused patch |

mod access_logs;
mod authentication;
mod authorization;
mod clusters;
mod compression;
mod connections;
mod decompression;
mod equivalents;
pub(super) mod header_scripts;
mod headers;
mod http_options;
mod jwt_provider;
mod limits;
mod lua;
mod matching;
mod metadata;
mod node;
mod placement;
mod replies;
pub(crate) mod switches;
mod transport;
mod versions;

use std::collections::BTreeSet;

use isthmus_mesh::{
    json_size::json_size,
    model::filter::{Action, Condition, Direction, Filter, Level, Property},
};

pub(super) use self::matching::ALL_DIRECTIONS;
use self::{
    clusters::Clusters,
    node::{Node, Reading, Translated},
};
use super::MAX_BYTES;
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::located::Located,
    },
    resource::{guard::Patch, istio::envoy_filter::EnvoyFilterSpec},
};

/// Returns the filters of an object, or the first field that cannot be translated with the reason. Fields of a
/// translated object that lack a part of their effect are added to `findings`. A cluster that no filter of the object
/// calls is translated only if it is among `called_clusters`, which are the names that the scripts of all objects have.
pub(crate) fn filters(
    located: &Located,
    spec: &EnvoyFilterSpec,
    called_clusters: &BTreeSet<String>,
    findings: &mut Vec<Finding>,
) -> Translated<Vec<Filter>> {
    if !spec.target_refs.is_empty() {
        let reason = "it is not translated; select the pods of the gateway, or those behind the waypoint, with \
                      workloadSelector";
        return Err(("spec.targetRefs".into(), reason.into()));
    }
    let reading = Reading::default();
    let patches = versions::select(patches_of(spec, &reading), located.object.guard())?;
    patches.iter().try_for_each(refuse_login)?;
    let clusters = Clusters(patches.iter().filter(|patch| is_cluster(patch)).cloned().collect());
    let mut filters = vec![];
    let mut bytes = 0;
    let is_called = |patch: &Node<'_>| {
        patch.peek(|patch| patch.at("patch.value.name").text().is_ok_and(|name| called_clusters.contains(&name)))
    };
    for patch in patches.iter().filter(|patch| !is_cluster(patch) || is_called(patch)) {
        let (level, own_conditions, actions) = translate(patch, &clusters)?;
        // Envoy's clusters belong to the whole proxy, so a script of any direction can call them.
        let (directions, mut conditions) = if is_cluster(patch) {
            (ALL_DIRECTIONS.into(), vec![])
        } else {
            matching::scope(&patch.get("match"), level)?
        };
        conditions.extend(own_conditions);
        connections::check_proxies(patch, &actions, &directions, &spec.workload_selector.labels)?;
        for action in actions {
            let filter = Filter {
                origin: format!("{} {}", located.describe(), patch.path()),
                labels: spec.workload_selector.labels.clone(),
                directions: directions.clone(),
                level,
                conditions: conditions.clone(),
                action,
                is_fallback: false,
            };
            // Each action gets a copy of the labels and conditions, so the size is checked before the next copy is made.
            bytes += json_size(&filter);
            if bytes > MAX_BYTES {
                let reason = format!("its filters exceed {} KiB; use fewer rules", MAX_BYTES / 1024);
                return Err(("spec".into(), reason));
            }
            filters.push(filter);
        }
    }
    patches.iter().try_for_each(Node::refuse_unread)?;
    let notes = reading.take_notes().into_iter();
    findings.extend(notes.map(|(field, reason)| located.finding(Kind::Unsupported, field, reason)));
    Ok(filters)
}

/// Returns the paths of the fields whose finding advises to remove them.
#[must_use]
pub fn superfluous_fields(spec: &EnvoyFilterSpec) -> BTreeSet<String> {
    let reading = Reading::default();
    let patches = versions::select(patches_of(spec, &reading), None).unwrap_or_default();
    let clusters = Clusters(patches.iter().filter(|patch| is_cluster(patch)).cloned().collect());
    for patch in &patches {
        // A refusal is a finding of its own.
        let _ = translate(patch, &clusters);
    }
    reading.superfluous.take()
}

fn patches_of<'a>(spec: &'a EnvoyFilterSpec, reading: &'a Reading) -> Vec<Node<'a>> {
    let patches = spec.config_patches.iter().enumerate();
    patches.map(|(index, patch)| reading.root(patch, format!("spec.configPatches[{index}]"))).collect()
}

fn is_cluster(patch: &Node<'_>) -> bool {
    patch.get("apply_to").is("CLUSTER") && patch.at("patch.operation").is("ADD")
}

/// Returns the requests that a refused patch is for. What cannot be read is left out, which selects more requests.
pub(super) fn guarded_scope(patch: &Patch) -> (Vec<Condition>, Vec<Direction>) {
    let reading = Reading::default();
    let written = reading.root(&patch.scope, "match".into());
    let level = if written.get("route_configuration").is_absent() { Level::Listener } else { Level::Route };
    let (directions, mut conditions) = matching::scope(&written, level)
        .unwrap_or_else(|_| (matching::directions(&written).unwrap_or_else(|_| ALL_DIRECTIONS.into()), vec![]));
    let route = reading.root(&patch.route, "route".into());
    if !route.is_absent() {
        // The route that the patch names only says where the new one goes.
        conditions.retain(|condition| condition.property != Property::RouteName);
        // A field that is not understood may be one that inverts the match.
        conditions.extend(matching::route(&route).ok().filter(|_| route.refuse_unread().is_ok()).into_iter().flatten());
    }
    (conditions, directions)
}

/// Refuses `oauth2` before the patches that only serve it, such as its cluster, whose remedies would lead nowhere.
fn refuse_login(patch: &Node<'_>) -> Translated<()> {
    patch.peek(|patch| match patch.at("patch.value.typed_config").typed() {
        Ok((kind, _)) if kind == "OAuth2" => patch.at("patch.value.name").untranslatable("the filter oauth2"),
        _ => Ok(()),
    })
}

fn translate(patch: &Node<'_>, clusters: &Clusters<'_>) -> Translated<(Level, Vec<Condition>, Vec<Action>)> {
    let (target, operation) = (patch.get("apply_to").text()?, patch.at("patch.operation").text()?);
    let value = patch.at("patch.value");
    // `placement` reads this for the filters that have a place of their own.
    patch.get("patch").ignore(&["filter_class"]);
    let merge = |level| Ok((level, vec![], route_settings(patch, level)?));
    let has_anchor = || !patch.at("match.route_configuration.vhost.route.name").is_absent();
    match (target.as_str(), operation.as_str()) {
        ("HTTP_FILTER", "INSERT_BEFORE" | "INSERT_AFTER" | "INSERT_FIRST" | "ADD") => {
            Ok((Level::Listener, vec![], http_filter(patch, clusters)?))
        }
        ("CLUSTER", "ADD") => {
            Ok((Level::Listener, vec![], Vec::from_iter(clusters::for_scripts(patch)?.map(Action::Cluster))))
        }
        ("CLUSTER", "MERGE") if patch.peek(http_options::accept_for_cluster).is_ok() => {
            http_options::accept_for_cluster(patch)?;
            patch.ignore(&["match", "patch"]);
            Ok((Level::Listener, vec![], vec![]))
        }
        ("FILTER_CHAIN", "MERGE") if !value.get("transport_socket").is_absent() => {
            Ok((Level::Listener, vec![], Vec::from_iter(transport::tls(patch)?)))
        }
        ("NETWORK_FILTER", "MERGE") => Ok((Level::Listener, vec![], network_filter(patch)?)),
        ("LISTENER", "MERGE") => {
            let mut actions = connections::listener(&value)?;
            actions.extend(transport::keepalive(&value.get("socket_options"))?);
            Ok((Level::Listener, vec![], actions))
        }
        ("LISTENER_FILTER", "INSERT_BEFORE" | "INSERT_AFTER" | "INSERT_FIRST" | "ADD") => {
            patch.at("match.listener").ignore(&["listener_filter"]);
            Ok((Level::Listener, vec![], Vec::from_iter(connections::listener_filter(&value)?)))
        }
        ("ROUTE_CONFIGURATION", "MERGE") => merge(Level::Port),
        ("VIRTUAL_HOST", "MERGE") => merge(Level::Host),
        ("HTTP_ROUTE", "MERGE") => merge(Level::Route),
        ("HTTP_ROUTE", "INSERT_FIRST" | "INSERT_BEFORE")
            if !value.get("direct_response").is_absent() && !has_anchor() =>
        {
            value.ignore(&["name"]);
            Ok((Level::Route, matching::route(&value.get("match"))?, route_settings(patch, Level::Route)?))
        }
        // Such a route sends some paths to the application as the default route does, but with other filters.
        ("HTTP_ROUTE", "INSERT_FIRST" | "INSERT_BEFORE")
            if patch.at("match.context").is("SIDECAR_INBOUND")
                && value.at("route.cluster").text_or("")?.starts_with("inbound|")
                && !value.get("typed_per_filter_config").is_absent() =>
        {
            value.ignore(&["name", "decorator"]);
            value.at("route.timeout").choice(&[("0s", ())])?;
            Ok((Level::Route, matching::route(&value.get("match"))?, route_settings(patch, Level::Route)?))
        }
        _ => patch.get("apply_to").untranslatable(&format!("{operation} on {target}")),
    }
}

fn http_filter(patch: &Node<'_>, clusters: &Clusters<'_>) -> Translated<Vec<Action>> {
    let filter = patch.at("patch.value");
    let name = filter.get("name").text()?;
    let (kind, config) = filter.get("typed_config").typed()?;
    match kind.as_str() {
        "LocalRateLimit" => Ok(vec![limits::local(name, &config)?]),
        "RateLimit" => Ok(vec![limits::global(&config, clusters)?]),
        "ExtAuthz" => switches::with_default(&filter, Some(authorization::translate(patch, name, &config, clusters)?)),
        "Compressor" => switches::with_default(&filter, compression::translate(name, &config)?),
        "Decompressor" => switches::with_default(&filter, Some(decompression::translate(patch, name, &config)?)),
        "JwtAuthentication" => {
            switches::with_default(&filter, Some(authentication::filter(patch, name, &config, clusters)?))
        }
        "HeaderMutation" => headers::mutations(&config.get("mutations")),
        "GrpcWeb" => Ok(vec![Action::GrpcWeb]),
        // The filter has no settings, so many patches only name it.
        "" if name.ends_with(".grpc_web") => Ok(vec![Action::GrpcWeb]),
        "Lua" => switches::with_default(&filter, Some(lua::filter(patch, name, &config)?)),
        "" if name.ends_with(".lua") => filter.refuse("it has no typed_config with an @type; write the script there"),
        _ => filter.get("name").untranslatable_as(&format!("the filter {name}"), &format!("{name} {kind}")),
    }
}

fn network_filter(patch: &Node<'_>) -> Translated<Vec<Action>> {
    let filter = patch.at("patch.value");
    filter.ignore(&["name"]);
    let (kind, config) = filter.get("typed_config").typed()?;
    if kind == "TcpProxy" {
        let mut actions = connections::tcp_proxy(patch, &config)?;
        let server_name = matching::server_name(&patch.get("match"))?;
        actions.extend(access_logs::translate(&config, server_name.as_ref(), true)?);
        return Ok(actions);
    }
    if kind != "HttpConnectionManager" {
        return filter.untranslatable(&format!("the network filter {kind}"));
    }
    let routes = config.get("route_config");
    if !routes.is_absent() {
        return routes.refuse(
            "it replaces all routes of the listener by Envoy's own, so no patch of this object applies; write the routes \
             as a VirtualService, or pass the port by a TCP route to a proxy of your own if they end CONNECT tunnels",
        );
    }
    let mut actions = replies::mappers(&config.get("local_reply_config"))?;
    actions.extend(headers::server(&config)?);
    actions.extend(connections::request_id(&config)?);
    // Only the settings of connections can depend on the server name. With others, `sni` stays unread and is refused.
    let server_name = if actions.is_empty() { matching::server_name(&patch.get("match"))? } else { None };
    actions.extend(access_logs::translate(&config, server_name.as_ref(), false)?);
    actions.extend(http_options::translate(&config, server_name.clone())?);
    actions.extend(connections::connection_manager(&config, server_name)?);
    Ok(actions)
}

/// Translates what is merged into a route, a virtual host or a route configuration.
fn route_settings(patch: &Node<'_>, level: Level) -> Translated<Vec<Action>> {
    let value = patch.at("patch.value");
    let mut actions = headers::of_route(&value)?;
    for (name, config) in value.get("typed_per_filter_config").entries()? {
        match config.typed()? {
            (kind, config) if kind == "LocalRateLimit" => actions.push(limits::local(name, &config)?),
            (kind, config) if kind == "PerRouteConfig" => {
                actions.extend(authentication::of_route(patch, name, &config)?)
            }
            (kind, config) if kind == "LuaPerRoute" => {
                actions.push(lua::of_route(name.clone(), &config)?);
                actions.push(switches::of_route(patch, name, &kind, &config)?);
            }
            (kind, config) => actions.push(switches::of_route(patch, name, &kind, &config)?),
        }
    }
    let rules = limits::rules(&value.at(if level == Level::Route { "route.rate_limits" } else { "rate_limits" }))?;
    actions.extend((!rules.is_empty()).then_some(Action::Describe(rules)));
    if level == Level::Route {
        actions.extend(value.get("direct_response").optional(replies::direct)?);
    }
    Ok(actions)
}
