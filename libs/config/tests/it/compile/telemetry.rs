//! Telemetry objects: inheritance, and what is reported about them.

use isthmus_config::{compile::finding::Kind, resource::parse_documents};
use isthmus_mesh::{
    model::Resource,
    telemetry::{
        effective::{Effective, Levels, LogOutput},
        format::LineFormat,
        metrics::Metric,
        spec::Mode,
    },
};

use super::support::{Cluster, finding_fields, workload};

const ROOT: &str = "isthmus-system";
const EDGE: &str = "{group: gateway.networking.k8s.io, kind: Gateway, name: edge}";
const PROVIDERS: &str = "extensionProviders: [{name: otlp, opentelemetry: {service: a/b, port: 1, grpc: {timeout: 2s}}}, \
                         {name: audit, envoyFileAccessLog: {path: /audit, logFormat: {labels: {a: '%PATH%'}}}}]";

fn mesh_config(fields: &str) -> String {
    format!("apiVersion: install.istio.io/v1alpha1\nkind: IstioOperator\nspec: {{meshConfig: {{{fields}}}}}")
}

fn object(namespace: &str, spec: &str) -> String {
    let metadata = format!("{{name: a, namespace: {namespace}}}");
    format!("apiVersion: telemetry.istio.io/v1alpha1\nkind: Telemetry\nmetadata: {metadata}\nspec: {{{spec}}}")
}

fn cluster(config: &str, objects: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::new("east", &[&mesh_config(config)], &["a"]);
    objects.iter().for_each(|(namespace, spec)| cluster.add_file(&object(namespace, spec)));
    cluster
}

/// Returns what holds for `details` as client and as server, after the way through the feed.
fn effective(config: &str, objects: &[(&str, &str)]) -> [Effective; 2] {
    let (compiled, labels) = (cluster(config, objects).compile(), workload("east", 0, "a").labels);
    let [mesh, namespace] = ["telemetry/*", "telemetry/bookinfo"].map(|key| {
        match serde_json::from_value(serde_json::json!(compiled.resources.get(key))).unwrap() {
            Some(Resource::Telemetry(telemetry)) => telemetry,
            _ => Box::default(),
        }
    });
    let specs = mesh.specs_for(&labels).chain(namespace.specs_for(&labels)).collect();
    let own_log = Some(("/own".into(), LineFormat::sidecar_text()));
    let levels = Levels { config: &mesh.config.clone().unwrap_or_default(), specs, own_log };
    [Mode::Client, Mode::Server].map(|mode| levels.effective(mode))
}

#[test]
fn tracing_inherits_each_field_that_a_narrower_level_does_not_set() {
    let objects = [
        ("bookinfo", "selector: {matchLabels: {app: other}}, tracing: [{randomSamplingPercentage: 1}]"),
        ("bookinfo", "selector: {matchLabels: {app: details}}, tracing: [{customTags: {b: {header: {name: b}}}}]"),
        ("bookinfo", "tracing: [{randomSamplingPercentage: 0.5}, {match: {mode: SERVER}, disableSpanReporting: true}]"),
        (ROOT, "tracing: [{providers: [{name: OTLP}], customTags: {a: {literal: {value: a}}}}]"),
    ];
    let [client, server] = effective(PROVIDERS, &objects).map(|effective| effective.tracer);
    let client = client.unwrap();
    assert_eq!((&*client.collector.host, f64::from(client.sampling), server), ("b", 0.5, None));
    assert_eq!(Vec::from_iter(client.custom_tags.keys()), ["b"]);
}

#[test]
fn the_defaults_for_traces_hold_where_no_provider_and_no_object_overrides_them() {
    let defaults = "defaultConfig: {tracing: {zipkin: {address: 'zipkin.tools:9411'}, max_path_tag_length: 99, \
                    custom_tags: {a: {literal: {value: a}}}}}";
    let named = "tracing: [{providers: [{name: otlp}], customTags: {b: {header: {name: b}}}}]";
    for (more, root, expected) in [
        ("enableTracing: true", "", Some("Zipkin zipkin.tools:9411 a")),
        ("accessLogFile: ''", "tracing: [{randomSamplingPercentage: 5}]", Some("Zipkin zipkin.tools:9411 a")),
        ("enableTracing: false", "", None),
        ("defaultProviders: {tracing: [otlp]}", "", Some("OtlpGrpc b:1 a")),
        ("enableTracing: true", named, Some("OtlpGrpc b:1 b")),
    ] {
        let config = format!("{PROVIDERS}, {defaults}, {more}");
        let [client, _] = effective(&config, &[(ROOT, root)]);
        let seen = client.tracer.map(|tracer| {
            assert_eq!(tracer.max_tag_length, 99);
            let to = tracer.collector;
            format!("{:?} {}:{} {}", to.protocol, to.host, to.port, String::from_iter(tracer.custom_tags.into_keys()))
        });
        assert_eq!(seen.as_deref(), expected, "{more} {root}");
        assert_eq!(cluster(&config, &[(ROOT, root)]).compile().findings, []);
    }
}

#[test]
fn metric_overrides_add_up_in_their_order() {
    let root = "metrics: [{overrides: [{disabled: true, tagOverrides: {a: {value: request.host}}}]}]";
    let own = "metrics: [{reportingInterval: 1s, overrides: [{match: {metric: REQUEST_COUNT, mode: CLIENT}, \
               disabled: false, tagOverrides: {b: {operation: REMOVE}}}]}]";
    let [client, server] = effective("rootNamespace: top", &[("top", root), ("bookinfo", own)]).map(|all| all.metrics);
    let count = &client.metrics[&Metric::RequestCount];
    assert!(!count.disabled && count.tags["a"].is_some() && count.tags["b"].is_none());
    assert!(client.metrics[&Metric::RequestSize].disabled && server.metrics[&Metric::RequestCount].disabled);
    assert!(effective("", &[])[0].metrics.metrics.is_empty());
    assert!(effective("defaultProviders: {metrics: []}", &[])[0].metrics.metrics[&Metric::TcpSentBytes].disabled);
}

#[test]
fn logs_go_to_the_providers_of_the_narrowest_level_that_names_some() {
    let (envoy, audit) = ("{providers: [{name: envoy}]}", "{providers: [{name: audit}], match: {mode: SERVER}}");
    for (config, root, own, expected) in [
        ("", "", "", ["/own", "/own"]),
        ("accessLogFile: ''", "", "", ["", ""]),
        ("accessLogFile: /mesh", "", "{match: {mode: CLIENT}, disabled: true}", ["", "/mesh"]),
        ("defaultProviders: {accessLogging: [envoy]}", "{disabled: true}", "{}", ["/dev/stdout"; 2]),
        ("", envoy, "{filter: {expression: 'true'}}", ["/dev/stdout?"; 2]),
        (PROVIDERS, envoy, audit, ["/dev/stdout", "/audit"]),
        (PROVIDERS, "", &format!("{envoy}, {audit}"), ["/dev/stdout", "/audit/dev/stdout"]),
    ] {
        let [root, own] = [root, own].map(|rules| format!("accessLogging: [{rules}]"));
        let paths = effective(config, &[(ROOT, &root), ("bookinfo", &own)]).map(|effective| {
            String::from_iter(effective.logs.into_iter().map(|log| {
                let LogOutput::File(path, _) = log.output else { panic!("{log:?}") };
                path + log.filter.map_or("", |_| "?")
            }))
        });
        assert_eq!(paths, expected, "{config} {root} {own}");
    }
}

#[test]
fn an_object_with_a_target_is_for_the_pods_of_that_gateway_alone() {
    let mut cluster = cluster("", &[("bookinfo", &format!("targetRefs: [{{kind: Service, name: a}}, {EDGE}]"))]);
    cluster.add_file(
        "apiVersion: gateway.networking.k8s.io/v1\nkind: Gateway\nmetadata: {name: edge, namespace: bookinfo}\n\
         spec: {gatewayClassName: isthmus, listeners: [{name: http, port: 80, protocol: HTTP}]}",
    );
    let resource = serde_json::json!(cluster.compile().resources.get("telemetry/bookinfo"));
    let Resource::Telemetry(telemetry) = serde_json::from_value(resource).unwrap() else { panic!() };
    let label = "gateway.networking.k8s.io/gateway-name";
    let pods = [(label, "edge"), (label, "other"), ("app", "edge")];
    assert_eq!(pods.map(|(name, value)| telemetry.specs_for(&[(name.into(), value.into())].into()).count()), [1, 0, 0]);

    // The Gateway of a file has no such pods.
    assert!(finding_fields(&cluster.compile()).contains(&(Kind::Unsupported, "spec.targetRefs[1]")));
}

#[test]
fn what_has_no_effect_is_reported() {
    let [app, version] = ["selector: {matchLabels: {app: details}}", "selector: {matchLabels: {version: v1}}"];
    for (objects, expected) in [
        (&[("bookinfo", ""), ("bookinfo", "")][..], (Kind::Conflicted, "spec.selector")),
        (&[("bookinfo", app), ("bookinfo", version)], (Kind::Invalid, "spec.selector")),
        (&[(ROOT, app)], (Kind::NoEndpoints, "spec.selector")),
        (&[(ROOT, ""), ("istio-system", "")], (Kind::TakesPrecedence, "metadata.namespace")),
        (&[("a", "targetRefs: [{kind: Gateway, name: a}]")], (Kind::FullyInvalid, "spec.targetRefs[0]")),
        (&[("a", "targetRef: {kind: Service, name: a}")], (Kind::FullyInvalid, "spec.targetRef")),
        (&[("a", &format!("targetRef: {EDGE}"))], (Kind::NoGateway, "spec.targetRef.name")),
        (&[("a", &format!("targetRef: {EDGE}, {app}"))], (Kind::FullyInvalid, "spec.targetRefs")),
        (&[("a", "tracing: [{randomSamplingPercentage: 5}]")], (Kind::Invalid, "spec.tracing")),
        (&[("a", "tracing: [{providers: [{name: audit}]}]")], (Kind::Invalid, "spec.tracing[0].providers")),
    ] {
        assert_eq!(finding_fields(&cluster(PROVIDERS, objects).compile()), [expected]);
    }
}

#[test]
fn what_is_wrong_is_refused_with_its_field() {
    let provider = |body: &str| mesh_config(&format!("extensionProviders: [{{name: a, {body}}}]"));
    for (document, part) in [
        (object("a", "tracing: [{randomSamplingPercentage: 101}]"), "randomSamplingPercentage: 101 is not"),
        (object("a", "accessLogging: [{filter: {expression: response.code}}]"), "expression: it is never true"),
        (object("a", "metrics: [{overrides: [{match: {metric: REQUESTS}}]}]"), "match.metric: \"REQUESTS\""),
        (object("a", "metrics: [{overrides: [{tagOverrides: {a-b: {value: '1'}}}]}]"), "a-b: a label has"),
        (object("a", "metrics: [{overrides: [{tagOverrides: {a: {}}}]}]"), "UPSERT needs a value"),
        (mesh_config("accessLogEncoding: JSON, accessLogFormat: '%PATH%'"), "accessLogFormat: the encoding JSON"),
        (mesh_config("defaultProviders: {tracing: [a]}"), "tracing: there is no provider"),
        (provider("opentelemetry: {service: 'http://a', port: 1}"), "[0]: its service is no host"),
        (mesh_config("defaultConfig: {tracing: {zipkin: {address: 'http://a:1'}}}"), "is not a host with a port"),
        (provider("datadog: {}"), "datadog"),
    ] {
        let error = parse_documents("a.yaml", &document).remove(0).unwrap_err()[0].to_string();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn an_unknown_name_is_a_warning_in_a_log_and_an_error_elsewhere() {
    let config = PROVIDERS.replace("%PATH%", "%CEL(request.colour)%");
    let expected = (Kind::Unsupported, "spec.meshConfig.extensionProviders[1]");
    assert_eq!(finding_fields(&cluster(&config, &[]).compile()), [expected]);
    assert_eq!(effective(&config, &[(ROOT, "accessLogging: [{providers: [{name: audit}]}]")])[0].logs.len(), 1);
    let tag = object("a", "tracing: [{customTags: {a: {formatter: {value: '%CEL(request.colour)%'}}}}]");
    assert!(parse_documents("a.yaml", &tag)[0].is_err());
}
