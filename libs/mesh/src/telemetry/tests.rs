use std::{collections::BTreeMap, time::Duration};

use proptest::{prelude::*, test_runner::RngSeed};

use super::{
    Expression,
    attribute::{Attribute as A, Attributes, End, Value, WorkloadField},
    format::{self, LineFormat, Template},
    tap,
    trace_context::{Formats, Incoming, SpanId},
};

fn request() -> impl Attributes {
    let text = |text: &'static str| Value::Text(text.into());
    [
        (A::StartTime, Value::Time(Duration::from_millis(951_827_696_007))),
        (A::Duration, Value::Duration(Duration::from_millis(1500))),
        (A::ResponseDuration, Value::Duration(Duration::from_millis(12))),
        (A::ResponseCode, Value::Number(503)),
        (A::Method, text("GET")),
        (A::Path, text("/books/7?key=1")),
        (A::Reporter, text("source")),
        (A::request_header("user-agent"), text("é\"\n\\")),
        (A::Workload(End::Destination, WorkloadField::App), text("details")),
    ]
}

#[test]
fn expressions_read_the_attributes_of_envoy_and_istio() {
    for (source, expected) in [
        ("!has(response.code) || response.code >= 500", Some("true")),
        ("has(request.referer) || 'x-a' in request.headers", Some("false")),
        ("'User-Agent' in request.headers && response.code in [502, 503]", Some("true")),
        ("request.duration > duration('1s') && request.time < timestamp('2001-01-01T00:00:00Z')", Some("true")),
        ("request.path.matches('^/books/[0-9]+') ? 'book' : 'other'", Some("book")),
        ("string(response.code / 100) + 'xx'", Some("5xx")),
        ("request.path.split('/')[1].upperAscii()", Some("BOOKS")),
        ("{'GET': 'read'}[request.method]", Some("read")),
        ("upstream_peer.labels['app'].value + filter_state['wasm.upstream_peer'].app", Some("detailsdetails")),
        ("request.headers['x-a'] == 'b' || response.code == 503", Some("true")),
        ("request.headers['x-a'] != 'b'", None),
        ("response.code / 0", None),
    ] {
        assert_eq!(source.parse::<Expression>().unwrap().text(&request()).as_deref(), expected, "{source}");
    }
}

#[test]
fn an_expression_that_cannot_work_is_refused_with_the_reason() {
    for (source, reason) in [
        ("response.status > 1", "no attribute response.status"),
        ("production", "single quotes"),
        ("response.code == '500'", "compares a number with a text"),
        ("request.duration > 1000", "duration('1s')"),
        ("request.path.beginsWith('/')", "no function beginsWith"),
        ("request.path.matches('(')", "no regular expression"),
        ("request.duration.getMonth()", "behind a time"),
        ("request.time.getHours('Europe/Paris')", "without a time zone"),
        ("[1].all(a, a > 0)", "loops"),
        ("response.code >", "is not CEL"),
        (&"1".repeat(3000), "the limit is 2048"),
    ] {
        let error = source.parse::<Expression>().unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn deep_expressions_do_not_exhaust_the_stack() {
    for (open, close) in [("(", ")"), ("[", "]"), ("1+", ""), ("a.", ""), ("", "[0]"), ("int(", ")"), ("a?1:", "")] {
        let count = 2000 / (open.len() + close.len());
        assert!(format!("{}a{}", open.repeat(count), close.repeat(count)).parse::<Expression>().is_err());
    }
    let deepest: Expression = format!("{}1", "false ? 0 : ".repeat(30)).parse().unwrap();
    assert_eq!(deepest.text(&request()).unwrap(), "1");
}

#[test]
fn operators_are_written_as_envoy_writes_them() {
    for (source, expected) in [
        (
            "%START_TIME% %START_TIME(%Y/%m/%d %E3S %s.%6f)%",
            "2000-02-29T12:34:56.007Z 2000/02/29 56.007 951827696.007000",
        ),
        ("%REQ(X-ENVOY-ORIGINAL-PATH?:PATH):6% %REQ_WITHOUT_QUERY(:PATH)%", "/books /books/7"),
        ("%REQ(USER-AGENT)%|%REQ(user-agent):1%|%REQ(X-A)%", "é__\\||-"),
        ("100%% %DURATION% %RESP(X-ENVOY-UPSTREAM-SERVICE-TIME)%", "100% 1500 12"),
        ("%CEL(string(response.code % 100))% %DYNAMIC_METADATA(a:b)%", "3 -"),
    ] {
        assert_eq!(Template::try_from(source.to_owned()).unwrap().text(&request()), expected);
    }
    for wrong in ["50 %", "%DURATON%", "%REQ%", "%REQ(a):b%", "%START_TIME(%Q)%", "%CEL(1 +)%"] {
        assert!(Template::try_from(wrong.to_owned()).is_err(), "{wrong}");
    }
}

/// The expected values are those that Envoy logs.
#[test]
fn times_and_durations_have_their_parts() {
    let parts = |of: &str, names: &str| {
        let source = String::from_iter(names.split(' ').map(|name| format!("%CEL({of}.get{name}())% ")));
        Template::try_from(source).unwrap().text(&request())
    };
    assert_eq!(parts("request.duration", "Seconds Milliseconds"), "1 500 ");
    assert_eq!(parts("duration('3723s')", "Hours Minutes"), "1 62 ");
    assert_eq!(parts("request.time", "FullYear Month Date DayOfMonth DayOfWeek DayOfYear"), "2000 1 29 28 2 59 ");
    assert_eq!(parts("(request.time + request.duration)", "Hours Minutes Seconds Milliseconds"), "12 34 57 507 ");
}

#[test]
fn an_unknown_name_in_a_format_has_no_value_and_is_reported_unless_it_is_nil() {
    for (source, expected, is_reported) in [
        ("response.code==503?request.method:nil", "GET", false),
        ("response.code==200?request.method:nil", "-", false),
        ("has(request.colour)", "false", true),
        ("request.headers[USER-AGENT]", "-", true),
    ] {
        let template = Template::try_from(format!("%CEL({source})%")).unwrap();
        assert_eq!(template.text(&request()), expected, "{source}");
        assert_eq!(template.check_names().is_err(), is_reported, "{source}");
    }
}

#[test]
fn json_has_types_and_the_own_format_keeps_its_empty_texts() {
    let json = |format: LineFormat| {
        let mut line = String::new();
        format.write(&mut line, &request());
        assert_eq!(line.lines().count(), 1);
        serde_json::from_str::<serde_json::Value>(&line).unwrap()
    };
    let (istio, own) = (json(LineFormat::Json(format::istio_json(), Some("null"))), json(LineFormat::sidecar_json()));
    assert_eq!(istio.as_object().unwrap().len(), 31);
    assert!(istio["response_code"] == 503 && istio["user_agent"] == "é\"\n\\" && istio["authority"].is_null());
    assert!(own["protocol"] == "-" && own["source_cluster"] == "" && own["duration"] == 1500, "{own}");
    let nested = serde_json::from_str(r#"{"a": "%PROTOCOL%", "b": {"c": "%DURATION% ms"}, "d": 1}"#).unwrap();
    assert_eq!(json(LineFormat::Json(nested, None)).to_string(), r#"{"b":{"c":"1500 ms"},"d":1}"#);
}

#[test]
fn malformed_trace_headers_say_nothing() {
    let read = |name: &str, value: &str| Incoming::read(|asked| if asked == name { value } else { "" });
    let valid = format!("00-{:032x}-{:016x}-03", 0xab, 7);
    assert_eq!(read("traceparent", &valid).sampled, Some(true));
    assert!(read("traceparent", &format!("{}-more", valid.replacen("00", "01", 1))).parent.is_some());
    for wrong in [valid.replacen("00", "ff", 1), valid.to_uppercase(), valid.replace('7', "0"), valid + "-more"] {
        assert_eq!(read("traceparent", &wrong), Incoming::default(), "{wrong}");
    }
    assert_eq!([read("b3", "0").sampled, read("x-b3-flags", "1").sampled], [Some(false), Some(true)]);
}

#[test]
fn a_tap_shows_what_meets_all_conditions() {
    let event =
        r#"{service: reviews.shop.svc, method: GET, path: /a/b, status: 404, source: {app: web, cluster: east}}"#;
    let event: tap::Event = serde_saphyr::from_str(event).unwrap();
    let selects = |filter: &str| serde_saphyr::from_str::<tap::Filter>(filter).unwrap().selects(&event);
    assert!(selects("{to: reviews, from: web, method: get, path: /a, status: 4xx, peer_cluster: east}"));
    for other in ["to: review", "status: 5xx", "failed: true", "direction: outbound", "min_duration_us: 1", "path: /b"]
    {
        assert!(!selects(other), "{other}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(14), ..ProptestConfig::default() })]

    #[test]
    fn trace_headers_are_read_as_written(trace in 1u128.., shift in 0..128u32, span in 1u64.., sampled: bool, set in 1..8) {
        let id = SpanId { trace: (trace >> shift).max(1), span };
        let formats = Formats { w3c: set & 1 != 0, b3_single: set & 2 != 0, b3_multiple: set & 4 != 0 };
        let mut headers = BTreeMap::new();
        formats.write(id, sampled, |name, value| drop(headers.insert(name.to_owned(), value.to_vec())));
        let read = Incoming::read(|name| headers.get(name).map_or("", |value| str::from_utf8(value).unwrap()));
        prop_assert_eq!(read, Incoming { parent: Some(id), sampled: Some(sampled), formats });
    }

    #[test]
    fn any_text_is_refused_or_survives_the_feed(
        text in r#"([-%()\[\]{}.:?,'"\\!é 19]|REQ|CEL|START_TIME|has|request\.path|\.substring|&&| in ){0,9}"#,
    ) {
        if let Ok(template) = Template::try_from(text.clone()) {
            let again: Template = serde_json::from_value(serde_json::json!(template)).unwrap();
            prop_assert_eq!(again.text(&request()), template.text(&request()));
        }
        if let Ok(expression) = text.parse::<Expression>() {
            let again: Expression = serde_json::from_value(serde_json::json!(expression)).unwrap();
            prop_assert_eq!(again.text(&request()), expression.text(&request()));
        }
    }
}
