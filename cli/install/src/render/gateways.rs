//! Pure: settings of the gateways: how other clusters reach them, their replicas, their drain time and their links.

use std::fmt::Display;

use anyhow::{Context, Result, bail};
use isthmus_args::settings::parse_addresses;
use isthmus_gateway::config::{OUTAGE_TIMEOUT_SECONDS, STREAM_MEMORY_MIB};
use serde_json::{Value, json};

use super::{
    Manifest, Setting, array_items_mut, entry_at, find_mut, is_workload, merge, replace_in_config, roles, set_at,
    set_number,
};

const NAME: &str = "isthmus-gateway";
/// The time in seconds that a pod gets after its drain, to log what was still open and to exit.
const SHUTDOWN_SECONDS: u32 = 5;

pub(super) fn set(objects: &mut Vec<Manifest>, field: &str, setting: &Setting) -> Result<()> {
    let value = setting.value.as_str();
    match field {
        "addresses" => set_addresses(objects, value),
        "exposure" => set_exposure(objects, value),
        "replicas" => roles::set_replicas(objects, "gateway", value),
        "hostPort" => {
            let has_host_port = |port: &mut Value| port.get("hostPort").is_some();
            for_each_port(objects, has_host_port, |port| set_at(port, &["hostPort"], json!(value.parse::<u16>()?)))
        }
        "segmentationOffload" => set_number(objects, "segmentation_offload: true", value),
        "transit" => add_unless_default(objects, "transit", value.parse()?, false),
        "outageTimeoutSeconds" => {
            add_unless_default(objects, "outage_timeout_seconds", value.parse()?, OUTAGE_TIMEOUT_SECONDS)
        }
        "streamMemoryMiB" => add_unless_default(objects, "stream_memory_mib", value.parse()?, STREAM_MEMORY_MIB),
        "drainDeadlineSeconds" => {
            set_number(objects, "drain_deadline_seconds: 25", value)?;
            let gateway = &mut find_mut(objects, "Deployment", NAME)?.document;
            let grace_period = value.parse::<u32>()?.saturating_add(SHUTDOWN_SECONDS);
            set_at(gateway, &["spec", "template", "spec", "terminationGracePeriodSeconds"], json!(grace_period))
        }
        _ => match field.strip_prefix("service.") {
            Some(field) => set_on_services(objects, field, setting),
            None => bail!("gateway.{field} does not occur in the base manifests"),
        },
    }
}

/// Adds a key to the configuration of the gateways, unless it has its default. During an upgrade, a gateway of an older
/// release may start with the new ConfigMap, and refuses keys that it does not know.
fn add_unless_default<T: Display + PartialEq + Copy>(
    objects: &mut [Manifest],
    key: &str,
    value: T,
    default: T,
) -> Result<()> {
    const NEXT_KEY: &str = "drain_deadline_seconds: ";
    if value == default {
        return Ok(());
    }
    replace_in_config(objects, NEXT_KEY, &format!("{key}: {value}\n{NEXT_KEY}"))
}

/// Changes the Services of the gateways: all, or that of one protocol (`tcp.annotations`). Settings are applied in the
/// order of their names, so the latter come later and win.
fn set_on_services(objects: &mut [Manifest], field: &str, setting: &Setting) -> Result<()> {
    let (only, field) = match field.split_once('.') {
        Some((protocol @ ("tcp" | "udp"), field)) => (Some(format!("{NAME}-{protocol}")), field),
        _ => (None, field),
    };
    let is_gateway_service =
        |object: &&mut Manifest| object.reference.kind.kind == "Service" && object.reference.name.starts_with(NAME);
    let is_selected = |object: &&mut Manifest| only.as_ref().is_none_or(|name| object.reference.name == *name);
    for object in objects.iter_mut().filter(is_gateway_service).filter(is_selected) {
        set_on_service(&mut object.document, field, setting)?;
    }
    Ok(())
}

fn set_on_service(service: &mut Value, field: &str, setting: &Setting) -> Result<()> {
    let value = setting.value.as_str();
    let kind = service.pointer("/spec/type").and_then(Value::as_str).unwrap_or_default().to_owned();
    match (field, kind.as_str()) {
        ("annotations", _) => merge(entry_at(service, &["metadata", "annotations"])?, setting.to_json()?),
        ("externalTrafficPolicy", _) | ("loadBalancerClass" | "loadBalancerIP", "LoadBalancer") => {
            set_at(service, &["spec", field], json!(value))?;
        }
        ("loadBalancerSourceRanges", "LoadBalancer") => set_at(service, &["spec", field], json!(setting.items()))?,
        ("nodePort", "NodePort") => {
            let number = value.parse::<u16>()?;
            array_items_mut(service, "/spec/ports").try_for_each(|port| set_at(port, &[field], json!(number)))?;
        }
        // The setting is for another type of Service.
        _ => {}
    }
    Ok(())
}

fn set_exposure(objects: &mut Vec<Manifest>, exposure: &str) -> Result<()> {
    let service = find_mut(objects, "Service", NAME)?.clone();
    objects.retain(|object| !object.matches("Service", NAME));
    let services: Vec<Manifest> = match exposure {
        "DialOut" => vec![],
        "HostPort" => {
            use_host_ports(objects)?;
            vec![]
        }
        "LoadBalancerPerProtocol" => {
            vec![service_for_protocol(&service, "UDP")?, service_for_protocol(&service, "TCP")?]
        }
        "LoadBalancerTcp" => vec![with_only(service, "TCP")?],
        kind => {
            let mut service = service;
            set_at(&mut service.document, &["spec", "type"], json!(kind))?;
            vec![service]
        }
    };
    let before_workloads = objects.iter().position(is_workload).unwrap_or(objects.len());
    objects.splice(before_workloads..before_workloads, services);
    Ok(())
}

/// Lets the gateways listen on ports of their nodes. An old pod stops before its replacement starts, because both need
/// the same port. Host ports are only allowed by the Pod Security Standard `privileged`.
fn use_host_ports(objects: &mut [Manifest]) -> Result<()> {
    super::platform::allow_privileged_pods(objects)?;
    let gateway = &mut find_mut(objects, "Deployment", NAME)?.document;
    set_at(gateway, &["spec", "strategy", "rollingUpdate"], json!({ "maxSurge": 0, "maxUnavailable": 1 }))?;
    let is_tunnel =
        |port: &mut Value| port.get("name").and_then(Value::as_str).is_some_and(|name| name.starts_with("tunnel-"));
    for_each_port(objects, is_tunnel, |port| {
        let number = port.get("containerPort").cloned().context("a port of the gateway has no containerPort")?;
        set_at(port, &["hostPort"], number)
    })
}

fn for_each_port(
    objects: &mut [Manifest],
    is_selected: impl Fn(&mut Value) -> bool,
    change: impl Fn(&mut Value) -> Result<()>,
) -> Result<()> {
    let gateway = &mut find_mut(objects, "Deployment", NAME)?.document;
    for container in array_items_mut(gateway, "/spec/template/spec/containers") {
        for port in array_items_mut(container, "/ports") {
            if is_selected(port) {
                change(port)?;
            }
        }
    }
    Ok(())
}

/// Sets the advertised addresses in the configuration of control and of the federation member.
fn set_addresses(objects: &mut [Manifest], value: &str) -> Result<()> {
    let addresses = parse_addresses(value).context("gateway.addresses is invalid")?;
    let for_transport = |transport: &str| {
        let supported = addresses.iter().filter(|address| address.transports.iter().any(|other| other == transport));
        let with_port = supported.map(|address| match address.host.contains(':') {
            true => format!("[{}]:{}", address.host, address.port),
            false => format!("{}:{}", address.host, address.port),
        });
        json!(with_port.collect::<Vec<_>>())
    };
    let (udp, tcp) = (for_transport("udp"), for_transport("tcp"));
    let gateways = format!("advertise_gateways: {{udp: {udp}, tcp: {tcp}}}");
    replace_in_config(objects, "advertise_gateways: {udp: [], tcp: []}", &gateways)?;
    replace_in_config(objects, "advertise: []", &format!("advertise: {tcp}"))
}

/// Returns a Service for one protocol only, for clouds that do not support both on one.
fn service_for_protocol(service: &Manifest, protocol: &str) -> Result<Manifest> {
    let mut service = with_only(service.clone(), protocol)?;
    let name = format!("{NAME}-{}", protocol.to_lowercase());
    set_at(&mut service.document, &["metadata", "name"], json!(name))?;
    service.reference.name = name;
    Ok(service)
}

/// Returns a Service without the ports of other protocols.
fn with_only(mut service: Manifest, protocol: &str) -> Result<Manifest> {
    let ports = service.document.pointer_mut("/spec/ports").and_then(Value::as_array_mut);
    let ports = ports.context("the Service of the gateways in the base manifests has no ports")?;
    ports.retain(|port| port.get("protocol").and_then(Value::as_str) == Some(protocol));
    Ok(service)
}
