//! Translates the settings that turn an inserted filter on or off for some routes.

use std::collections::BTreeSet;

use isthmus_mesh::model::filter::{Action, Switch};

use super::{
    matching,
    node::{Node, Reading, Translated},
};
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::located::Located,
    },
    resource::Body,
};

/// Parts of the usual names of the filters that can be turned off.
const SWITCHABLE: [&str; 7] = ["authz", "jwt", "compress", "gzip", "brotli", "zstd", "lua"];

/// Returns the action of an HTTP filter, and turns it off if only some routes are to use it.
pub(super) fn with_default(filter: &Node<'_>, action: Option<Action>) -> Translated<Vec<Action>> {
    let off = Switch { name: filter.get("name").text()?, is_enabled: false, virtual_host: None };
    let is_disabled = filter.get("disabled").flag_or(false)?;
    Ok(action.into_iter().chain(is_disabled.then_some(Action::Switch(off))).collect())
}

/// Translates an entry of `typed_per_filter_config`, whose type is `kind`.
pub(super) fn of_route(patch: &Node<'_>, name: String, kind: &str, config: &Node<'_>) -> Translated<Action> {
    match kind {
        "ExtAuthzPerRoute" => {
            // Settings without content turn the filter on. Others stay unread, and so refuse the object.
            let extensions = config.at("check_settings.context_extensions");
            if !extensions.entries()?.is_empty() {
                return extensions.refuse("the authorizer gets no context_extensions; let it decide by host and path");
            }
        }
        "CompressorPerRoute" | "LuaPerRoute" => {}
        // The filter may be in another object, so only its name tells what it is.
        "FilterConfig" if SWITCHABLE.iter().any(|part| name.contains(part)) => {
            config.ignore(&["is_optional"]);
            config.at("config.@type");
        }
        _ => return config.untranslatable(&format!("a route's setting for {name}")),
    }
    let virtual_host = virtual_host(patch)?;
    Ok(Action::Switch(Switch { name, is_enabled: !config.get("disabled").flag_or(false)?, virtual_host }))
}

/// Returns the virtual host that a patch names, without its port.
pub(super) fn virtual_host(patch: &Node<'_>) -> Translated<Option<String>> {
    let named = matching::virtual_host(&patch.at("match.route_configuration.vhost.name"))?;
    Ok(named.and_then(|(host, _)| host).map(|host| host.to_ascii_lowercase()))
}

/// Reports each setting of a route for a filter that no EnvoyFilter inserts under that name.
pub(crate) fn check_names(objects: &[&Located], findings: &mut Vec<Finding>) {
    let mut inserted = BTreeSet::new();
    let mut named = vec![];
    for located in objects {
        let Body::EnvoyFilter(spec) = &located.object.body else { continue };
        let reading = Reading::default();
        for (index, patch) in spec.config_patches.iter().enumerate() {
            let patch = reading.root(patch, format!("spec.configPatches[{index}]"));
            if patch.get("apply_to").is("HTTP_FILTER") {
                inserted.extend(patch.at("patch.value.name").text().ok());
            }
            for (name, config) in patch.at("patch.value.typed_per_filter_config").entries().unwrap_or_default() {
                let kinds = ["ExtAuthzPerRoute", "CompressorPerRoute", "LuaPerRoute", "PerRouteConfig", "FilterConfig"];
                if config.typed().is_ok_and(|(kind, _)| kinds.contains(&kind.as_str())) {
                    named.push((located, name, config.path().to_owned()));
                }
            }
        }
    }
    for (located, name, field) in named.into_iter().filter(|(_, name, _)| !inserted.contains(name)) {
        let reason = format!(
            "it has no effect, because no EnvoyFilter inserts a filter named {name}; correct the name, or exempt \
             requests from a CUSTOM policy by the rules of that policy"
        );
        findings.push(located.finding(Kind::Unsupported, field, reason));
    }
}
