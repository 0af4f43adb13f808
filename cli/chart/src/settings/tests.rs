//! Tests of the settings: invalid ones are rejected with a helpful text, and every value of the chart is covered.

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

#[test]
fn chart_values_are_settings_or_have_a_replacement() {
    for name in values::names() {
        let default = name.split('.').fold(values::defaults(), |value, key| &value[key]);
        let text = String::from(Setting::from_value(name, default));
        match replacement(name) {
            Some(option) => assert!(error_of(&text).contains(option), "{text}"),
            None => assert_eq!(&parse(&text).to_json(), default, "{text}"),
        }
    }
}

#[test]
fn invalid_settings_are_rejected_with_the_valid_ones() {
    assert!(error_of("gateway.replicas").contains("KEY=VALUE"));
    let unknown = error_of("gateway.replica=2");
    assert!(unknown.ends_with("did you mean gateway.replicas?"), "{unknown}");
    assert!(error_of("gateway.replicas.a=2").contains("there is no setting"));
    assert!(error_of("gatway.replicas=2").ends_with("did you mean gateway?"));
    assert!(error_of("x=2").contains("the chart has ambient, cluster,"));
    assert!(error_of("control.resources.most.memory=1Gi").ends_with("control.resources has limits, requests"));
    assert!(error_of(r#"control.resources={"limits":{"gpu":"1"}}"#).contains("control.resources.limits.gpu"));
    assert!(error_of("image.tag=1").contains("--image NAME:TAG"));
    for invalid in [
        "gateway.replicas=0",
        "gateway.replicas=many",
        "gateway.exposure=Ingress",
        "log=",
        "crds.mcs=no",
        "injection.excludedNamespaces=a,B",
        "injection.revision=a,b",
        "gateway.service.loadBalancerSourceRanges=10.0.0.0/33",
        "control.resources.limits.memory=much",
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
    assert_eq!(entry.to_json(), json!({ "example.com/nlb": "a=b" }));
    assert_eq!(entry.name(), "gateway.service.annotations");
    let quantity = parse("control.resources.limits.memory=2Gi").to_json();
    assert_eq!(quantity, json!({ "limits": { "memory": "2Gi" } }));
    assert_eq!(parse("control.resources={\"limits\":{\"memory\":\"2Gi\"}}").to_json(), quantity);
}

#[test]
fn addresses_are_hosts_and_ports() {
    let both = parse("gateway.addresses=[2001:db8::1]:15443,gw.example.com:32000").to_json();
    assert_eq!(both, json!([{ "host": "2001:db8::1", "port": 15443 }, { "host": "gw.example.com", "port": 32000 }]));
    assert_eq!(parse("gateway.addresses={[2001:db8::1]:15443,gw.example.com:32000}").to_json(), both);
    let by_transport = json!([{ "host": "gw.example.com", "transports": ["tcp"] }]);
    assert_eq!(parse(&format!("gateway.addresses={by_transport}")).to_json(), by_transport);
    for invalid in ["gw", "gw:0", "gw:1,", "g w:1", ":1", "gw:70000", r#"[{"host": "a", "transports": ["quic"]}]"#] {
        assert!(error_of(&format!("gateway.addresses={invalid}")).contains("cannot be"), "{invalid}");
    }
}

#[test]
fn the_schema_decides_the_type_of_a_text() {
    for (text, expected) in [
        ("gateway.replicas=03", json!(3)),
        ("gateway.replicas=null", Value::Null),
        ("cluster.region=1", json!("1")),
        ("gateway.podLabels.a=true", json!({ "a": "true" })),
        ("gateway.podLabels.a=null", json!({ "a": null })),
        ("gateway.resources.limits.memory=null", json!({ "limits": { "memory": null } })),
        ("gateway.resources.limits.cpu=.5", json!({ "limits": { "cpu": ".5" } })),
        ("rbac.secretNamespaces=", json!([])),
        ("rbac.secretNamespaces={a,123}", json!(["a", "123"])),
        ("meshConfig.enableTracing=true", json!({ "enableTracing": true })),
        (
            "meshConfig.defaultConfig.gatewayTopology.numTrustedProxies=2",
            json!({ "defaultConfig": { "gatewayTopology": { "numTrustedProxies": 2 } } }),
        ),
    ] {
        assert_eq!(parse(text).to_json(), expected, "{text}");
    }
}

#[test]
fn a_recorded_setting_opens_although_the_schema_refuses_it() {
    let text = "cluster.region=us/east";
    assert!(error_of(text).contains("cannot be"));
    let recorded: Setting = serde_json::from_value(json!(text)).unwrap();
    assert_eq!(json!(recorded), text);
    assert_eq!(to_values(&[recorded]), json!({ "cluster": { "region": "us/east" } }));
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
    assert_eq!(remove(&settings, "gateway.podLabels.a").unwrap()[2], parse("gateway.podLabels={}"));
    assert!(remove(&settings, "gateway").unwrap_err().to_string().contains("there is no setting"));
}

#[test]
fn null_deletes_an_entry_but_stays_a_text_in_a_record() {
    let text = "gateway.podAnnotations.old=null";
    assert_eq!(merge(&[parse("gateway.podAnnotations.old=1")], &[parse(text)]), []);
    let whole = parse(r#"gateway.podAnnotations={"old":"1","new":"2"}"#);
    assert_eq!(merge(&[whole], &[parse(text)]), [parse(r#"gateway.podAnnotations={"new":"2"}"#)]);
    let recorded = Setting::try_from(text.to_owned()).unwrap();
    assert_eq!(merge(&[], &[recorded])[0].to_json(), json!({ "old": "null" }));
}

#[test]
fn a_deleted_default_is_recorded_as_json() {
    let kept = delete_entry(&[parse("gateway.resources.limits.cpu=1")], &parse("gateway.resources.limits.memory=null"));
    assert_eq!(kept[0].to_json(), json!({ "limits": { "cpu": "1", "memory": null } }));
}

#[test]
fn a_comma_before_another_setting_has_to_be_escaped() {
    for text in ["gateway.podAnnotations.f=x,gateway.replicas=2", "gateway.replicas=2,image.tag=1"] {
        assert!(error_of(text).contains("its own --set"), "{text}");
    }
    let annotation = |text: &str| parse(&format!("gateway.podAnnotations.f={text}")).to_json()["f"].clone();
    assert_eq!(annotation(r"x\,gateway.replicas=2"), "x,gateway.replicas=2");
    for unchanged in ["a=1,log=2,s3.enabled=true", r#"["x\\,y,gateway.replicas=2"]"#] {
        assert_eq!(annotation(unchanged), unchanged);
    }
    let recorded = Setting::try_from(r"gateway.podAnnotations.f=x\,y,gateway.replicas=2".to_owned()).unwrap();
    assert_eq!(recorded.to_json()["f"], r"x\,y,gateway.replicas=2");
}

#[test]
fn an_index_is_refused_with_a_form_that_works() {
    for (given, advised) in [
        ("image.pullSecrets[0]=a", r#"image.pullSecrets=["a"]"#),
        ("node.tolerations[0].key=a", r#"node.tolerations=[{"key":"a"}]"#),
    ] {
        let error = given.parse::<Setting>().unwrap_err().to_string();
        assert!(error.contains(advised), "{error}");
        advised.parse::<Setting>().unwrap();
    }
}
