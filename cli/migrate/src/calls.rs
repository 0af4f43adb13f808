//! Finds the calls between services that the objects show, without looking at traffic.
//!
//! The result is a lower bound. An address in an image or in a Secret is not seen.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_access::json::{list_at, text_at};
use serde_json::Value;

use super::{
    objects::{Objects, name_of, namespace_of, strings},
    workload::{Workload, own_containers},
};

/// The namespace and the name of a Service.
pub type ServiceKey<'a> = (&'a str, &'a str);

/// Who calls whom.
#[derive(Debug, Default)]
pub struct Calls<'a> {
    /// The Services that each namespace names.
    pub services: BTreeMap<&'a str, BTreeSet<ServiceKey<'a>>>,
    /// Pairs of a calling namespace and a called namespace.
    pub namespaces: BTreeSet<(&'a str, &'a str)>,
}

impl<'a> Calls<'a> {
    /// `known` has the Services of all clusters, because a name may lead to a Service that this cluster lacks.
    pub fn find(
        objects: &'a Objects,
        workloads: &BTreeMap<&'a str, Vec<Workload<'a>>>,
        known: &BTreeSet<ServiceKey<'a>>,
    ) -> Self {
        let mut calls = Self::default();
        let config_maps: BTreeMap<_, _> =
            objects.of_kind("ConfigMap").iter().map(|it| ((namespace_of(it), name_of(it)), it)).collect();
        for (&namespace, own) in workloads {
            let members = || own.iter().filter(|workload| workload.mode.is_some());
            let mut texts: Vec<_> = members().flat_map(|workload| settings_of(workload.template)).collect();
            let used: BTreeSet<_> = members().flat_map(|workload| config_maps_of(workload.template)).collect();
            let data = used.into_iter().filter_map(|name| config_maps.get(&(namespace, name)).copied()?.get("data"));
            texts.extend(data.flat_map(strings));
            calls.add_hosts(namespace, &texts, known);
        }
        for route in objects.of_kind("VirtualService") {
            calls.add_hosts(namespace_of(route), &destinations_of(route), known);
        }
        for sidecar in objects.of_kind("Sidecar") {
            let hosts = list_at(sidecar, "/spec/egress").iter().flat_map(|egress| list_at(egress, "/hosts"));
            let callees = hosts.filter_map(|host| host.as_str()?.split('/').next());
            calls.namespaces.extend(callees.map(|callee| (namespace_of(sidecar), callee)));
        }
        for policy in objects.of_kind("AuthorizationPolicy") {
            calls.namespaces.extend(admitted_by(policy).into_iter().map(|caller| (caller, namespace_of(policy))));
        }
        calls
    }

    fn add_hosts(&mut self, caller: &'a str, texts: &[&'a str], known: &BTreeSet<ServiceKey<'a>>) {
        let is_separator = |character: char| !character.is_ascii_alphanumeric() && !['-', '.'].contains(&character);
        for &text in texts {
            for word in text.split(is_separator) {
                let mut labels = word.split('.');
                let Some(name) = labels.next() else { continue };
                let service = (labels.next().unwrap_or(caller), name);
                // `shop.example.com` is no Service, even if the namespace `example` has a Service `shop`.
                if labels.next().is_none_or(|label| label == "svc") && known.contains(&service) {
                    self.services.entry(caller).or_default().insert(service);
                    self.namespaces.insert((caller, service.0));
                }
            }
        }
    }
}

/// Returns the commands, the arguments and the values of the variables of a pod.
fn settings_of(template: &Value) -> Vec<&str> {
    let mut texts = vec![];
    for container in own_containers(template) {
        let words = list_at(container, "/command").iter().chain(list_at(container, "/args"));
        texts.extend(words.filter_map(Value::as_str));
        texts.extend(list_at(container, "/env").iter().map(|variable| text_at(variable, "/value")));
    }
    texts
}

/// Returns the names of the ConfigMaps that a pod reads.
fn config_maps_of(template: &Value) -> Vec<&str> {
    let mut names: Vec<_> =
        list_at(template, "/spec/volumes").iter().map(|it| text_at(it, "/configMap/name")).collect();
    for container in own_containers(template) {
        names.extend(list_at(container, "/envFrom").iter().map(|it| text_at(it, "/configMapRef/name")));
        names.extend(list_at(container, "/env").iter().map(|it| text_at(it, "/valueFrom/configMapKeyRef/name")));
    }
    names
}

/// Returns the hosts to which a VirtualService leads.
pub fn destinations_of(virtual_service: &Value) -> Vec<&str> {
    let rules = ["/spec/http", "/spec/tls", "/spec/tcp"].into_iter().flat_map(|path| list_at(virtual_service, path));
    rules.flat_map(|rule| list_at(rule, "/route")).map(|route| text_at(route, "/destination/host")).collect()
}

/// Returns the namespaces that an ALLOW policy names as callers.
fn admitted_by(policy: &Value) -> Vec<&str> {
    if !["", "ALLOW"].contains(&text_at(policy, "/spec/action")) {
        return vec![];
    }
    let mut callers = vec![];
    for from in list_at(policy, "/spec/rules").iter().flat_map(|rule| list_at(rule, "/from")) {
        let values = |path: &str| list_at(from, path).iter().filter_map(Value::as_str);
        callers.extend(values("/source/namespaces"));
        callers.extend(values("/source/serviceAccounts").filter_map(|account| Some(account.split_once('/')?.0)));
        callers.extend(values("/source/principals").filter_map(|principal| principal.split('/').nth(2)));
    }
    callers
}
