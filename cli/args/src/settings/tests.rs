//! Tests of the settings: invalid ones are rejected with a helpful text, and every value of the chart is covered.

use std::collections::BTreeSet;

use super::*;

fn parse(text: &str) -> Setting {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn error_of(text: &str) -> String {
    match text.parse::<Setting>() {
        Ok(_) => panic!("{text} is accepted"),
        Err(error) => error.to_string(),
    }
}

/// Collects the names of the chart's values. A map that is one setting counts as one value.
fn collect_names(prefix: &str, value: &Value, names: &mut BTreeSet<String>) {
    let is_setting = |name: &str| catalog::find(name).is_some_and(|(spec, path)| spec.name == name && path.is_empty());
    match value.as_object().filter(|fields| !fields.is_empty() && !is_setting(prefix)) {
        None => drop(names.insert(prefix.to_owned())),
        Some(fields) => {
            fields.iter().for_each(|(key, value)| {
                collect_names(format!("{prefix}.{key}").trim_start_matches('.'), value, names)
            });
        }
    }
}

#[test]
fn chart_values_are_settings_or_have_a_replacement() {
    let text = include_str!("../../../../deploy/helm/isthmus/values.yaml");
    let values: Value =
        serde_saphyr::from_str_with_options(text, serde_saphyr::options! { strict_booleans: true }).unwrap();
    let mut chart_names = BTreeSet::new();
    collect_names("", &values, &mut chart_names);
    let known_names = catalog::all().map(|spec| spec.name).chain(catalog::REPLACEMENTS.map(|(name, _)| name));
    assert_eq!(known_names.map(str::to_owned).collect::<BTreeSet<_>>(), chart_names);
}

#[test]
fn invalid_settings_are_rejected_with_the_valid_ones() {
    assert!(error_of("gateway.replicas").contains("KEY=VALUE"));
    let unknown = error_of("gateway.replica=2");
    assert!(unknown.contains("only ambient.drainSeconds") && unknown.contains("gateway.replicas"), "{unknown}");
    assert!(error_of("gateway.replicas.a=2").contains("there is no setting"));
    assert!(error_of("image.tag=1").contains("--image NAME:TAG"));
    for invalid in [
        "gateway.replicas=0",
        "gateway.replicas=many",
        "gateway.exposure=Ingress",
        "log=",
        "log=a\"b",
        "crds.mcs=no",
        "injection.excludedNamespaces=a,B",
        "injection.revision=a,b",
        "gateway.service.loadBalancerSourceRanges=10.0.0.0/33",
        "control.resources.limits.memory=much",
        "control.resources.most.memory=1Gi",
        "control.resources={\"limits\":{\"memory\":\"1Gi\",\"gpu\":\"1\"}}",
        "control.nodeSelector={\"a\":1}",
        "control.nodeSelector=a",
        "control.tolerations={}",
        "control.affinity=[]",
        "injection.capture=cni",
        "ambient.drainSeconds=86401",
        "ambient.excludedRuntimeClasses=a,,b",
        "ambient.excludedRuntimeClasses=gVisor",
        "cni.binDir=opt/cni/bin",
        "cni.binDir=/",
        "istio.caAddress=istiod.istio-system.svc",
        "istio.caAddress=https://istiod:15012",
        "istio.caAddress=istiod:0",
        "istio.clusterId=a b",
        "cni.binDir=/opt/cni/bin/",
        "cni.confDir=/etc/../proc",
        "cni.confDir=/etc/a,b",
    ] {
        assert!(error_of(invalid).contains("cannot be"), "{invalid}");
    }
    assert!(error_of("gateway.exposure=Ingress").contains("DialOut"));
    for valid in ["log=info,isthmus_gateway=debug", "gateway.tolerations=[{\"operator\": \"Exists\"}]"] {
        assert_eq!(String::from(parse(valid)), valid);
    }
}

#[test]
fn map_entries_are_set_alone_or_together() {
    let entry = parse(r"gateway.service.annotations.example\.com/nlb=a=b");
    assert_eq!(entry.to_json().unwrap(), json!({ "example.com/nlb": "a=b" }));
    assert_eq!(entry.name(), "gateway.service.annotations");
    let quantity = parse("control.resources.limits.memory=2Gi").to_json().unwrap();
    assert_eq!(quantity, json!({ "limits": { "memory": "2Gi" } }));
    assert_eq!(parse("control.resources={\"limits\":{\"memory\":\"2Gi\"}}").to_json().unwrap(), quantity);
}

#[test]
fn addresses_are_hosts_and_ports() {
    let both = parse_addresses("gw.example.com:32000,[2001:db8::1]:15443").unwrap();
    let parsed =
        both.iter().map(|address| (address.host.as_str(), address.port, address.transports.len())).collect::<Vec<_>>();
    assert_eq!(parsed, [("gw.example.com", 32000, 2), ("2001:db8::1", 15443, 2)]);
    let by_transport = parse_addresses(r#"[{"host": "gw.example.com", "transports": ["tcp"]}]"#).unwrap();
    assert_eq!((by_transport[0].port, by_transport[0].transports.as_slice()), (15443, &["tcp".to_owned()][..]));
    for invalid in ["", "gw", "gw:0", "gw:1,", "g w:1", ":1", "gw:70000", r#"[{"host": "a", "transports": ["quic"]}]"#]
    {
        assert_eq!(parse_addresses(invalid), None, "{invalid}");
    }
}

#[test]
fn later_settings_override_earlier_ones() {
    let settings = |texts: &[&str]| texts.iter().map(|text| parse(text)).collect::<Vec<_>>();
    let merged = merge(&settings(&["log=info", "gateway.replicas=2"]), &settings(&["log=debug", "log=warn"]));
    assert_eq!(merged, settings(&["gateway.replicas=2", "log=warn"]));
}

#[test]
fn a_removed_setting_takes_its_entries_with_it() {
    let settings = ["control.podLabels.a=1", "control.podLabels.ab=2", r#"gateway.podLabels={"a": "1"}"#].map(parse);
    assert_eq!(remove(&settings, "control.podLabels.a").unwrap(), settings[1..]);
    assert_eq!(remove(&settings, "control.podLabels").unwrap(), settings[2..]);
    assert_eq!(remove(&settings, "log").unwrap(), settings, "it has its default already");
    assert!(remove(&settings, "gateway.podLabels.a").unwrap_err().to_string().contains("as a whole"));
    assert!(remove(&settings, "gateway").unwrap_err().to_string().contains("there is no setting"));
}
