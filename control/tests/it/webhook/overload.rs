//! Malformed reviews, floods of reviews, and connections that are held open. Each malformed review gets one error, and
//! other pods are still injected.

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::{StreamExt, stream::FuturesUnordered};
use http_body_util::{BodyExt, channel::Channel};
use hyper::client;
use hyper_util::rt::{TokioExecutor, TokioIo};
use isthmus_control::webhook::{
    Injector,
    review::{AdmissionRequest, AdmissionResponse},
    validation,
};
use isthmus_inject::Values;
use proptest::prelude::*;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::webhook::server::{JSON, LIMIT, WebhookServer, pod_creation, review};

fn pod() -> Value {
    json!({ "metadata": { "name": "a" }, "spec": { "containers": [{ "name": "a" }] } })
}

async fn assert_pod_is_injected(server: &WebhookServer) {
    let response = server.review("/inject", pod_creation("shop", &pod())).await;
    assert_eq!(response["patchType"], "JSONPatch", "{response}");
}

#[tokio::test]
async fn each_malformed_review_gets_one_error_that_names_what_is_wrong() {
    let server = WebhookServer::new(21);
    let valid = review(pod_creation("shop", &pod())).to_string();
    let replaced = |from: &str, to: &str| valid.replacen(from, to, 1).into_bytes();
    let nested = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
    for (body, code, text) in [
        (b"".to_vec(), 400, "this is not an AdmissionReview: EOF"),
        (b"{".to_vec(), 400, "this is not an AdmissionReview: EOF"),
        (b"\xff\xfe".to_vec(), 400, "this is not an AdmissionReview"),
        (nested.into_bytes(), 400, "this is not an AdmissionReview: "),
        (b"{}".to_vec(), 400, "not an AdmissionReview of admission.k8s.io/v1"),
        (replaced("k8s.io/v1", "k8s.io/v1beta1"), 400, "of \"admission.k8s.io/v1beta1\""),
        (replaced("\"request\":{", "\"request\":null,\"x\":{"), 400, "has no request"),
        (replaced("\"uid\":\"8f3a\"", "\"uid\":7"), 400, "invalid type: integer `7`"),
        (vec![b' '; 5 * 1024 * 1024], 413, "at most 4194304 bytes"),
    ] {
        for path in ["/inject", "/validate"] {
            let (status, response_body) = server.curl(path, &JSON, &body).await;
            assert_eq!(status, code, "{path}: {response_body}");
            assert!(
                response_body.contains(text) && response_body.lines().count() == 1 && response_body.len() < 400,
                "{path}: {response_body}"
            );
        }
    }
    let (code, response_body) =
        server.curl("/inject", &["--header", "content-type: text/yaml"], valid.as_bytes()).await;
    assert_eq!((code, response_body.as_str()), (415, "a review must have content type application/json\n"));
    // curl reports an error if an HTTP/2 response arrives before it has sent the whole body.
    for (path, arguments, code) in
        [("/else", ["--http1.1", "--show-error"], 404), ("/inject", ["--http1.1", "--get"], 405)]
    {
        assert_eq!(server.curl(path, &arguments, b"").await.0, code);
    }
    // An invalid pod is an error of the user, not of the webhook.
    let response = server.review("/inject", pod_creation("shop", &json!({ "spec": { "containers": 7 } }))).await;
    let message = response["status"]["message"].as_str().unwrap();
    assert!(message.contains("spec.containers is a number, not a list"), "{message}");
    assert_eq!(server.outcome_count("inject", "malformed"), 10);
    assert_pod_is_injected(&server).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_malformed_reviews_delays_no_other_client() {
    let server = WebhookServer::new(22);
    let mut flood = vec![];
    for index in 0..8u8 {
        let mut stream = server.connect().await;
        flood.push(tokio::spawn(async move {
            let body = vec![b'{' + index % 3; 1000];
            let head =
                "POST /inject HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: 1000\r\n\r\n";
            let request = [head.as_bytes(), &body].concat();
            let mut responses = 0;
            for _ in 0..250 {
                stream.write_all(&request).await.unwrap();
                let mut response = vec![0; 4096];
                let length = stream.read(&mut response).await.unwrap();
                assert!(
                    response[..length].starts_with(b"HTTP/1.1 400"),
                    "{}",
                    String::from_utf8_lossy(&response[..length])
                );
                responses += 1;
            }
            responses
        }));
    }
    for _ in 0..5 {
        assert_pod_is_injected(&server).await;
    }
    let mut responses = 0;
    for connection in flood {
        responses += tokio::time::timeout(LIMIT, connection).await.expect("the flood ends").unwrap();
    }
    assert_eq!((responses, server.outcome_count("inject", "malformed")), (2000, 2000));
    assert_eq!(server.outcome_count("inject", "injected"), 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_held_open_beyond_the_limit_do_not_delay_others() {
    let server = WebhookServer::new(23);
    let mut flood = vec![];
    for index in 0..700 {
        // The connections are silent, stop in the handshake, or stop in the body.
        if index % 8 == 0 {
            let mut stream = server.connect().await;
            let head =
                "POST /inject HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: 90000\r\n\r\n{";
            stream.write_all(head.as_bytes()).await.unwrap();
            tokio::spawn(async move { stream.read(&mut [0; 64]).await });
        } else {
            let mut stream = TcpStream::connect(server.address).await.unwrap();
            stream.write_all(&[22, 3, 1][..index % 4]).await.unwrap();
            flood.push(stream);
        }
    }
    assert_pod_is_injected(&server).await;
    let first =
        tokio::time::timeout(LIMIT, flood[0].read(&mut [0; 1])).await.expect("the oldest connection is evicted");
    assert!(matches!(first, Ok(0) | Err(_)), "{first:?}");
}

/// After a stall a client opens a connection for each request that waited.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_carries_reviews_outlives_many_unused_ones_of_the_same_client() {
    let server = WebhookServer::new(26);
    let mut used = server.connect().await;
    let request = b"GET /inject HTTP/1.1\r\nhost: x\r\n\r\n";
    let mut response = vec![0; 4096];
    used.write_all(request).await.unwrap();
    assert!(used.read(&mut response).await.unwrap() > 0);
    let mut unused = vec![];
    for _ in 0..600 {
        unused.push(TcpStream::connect(server.address).await.unwrap());
    }
    let evicted = tokio::time::timeout(LIMIT, unused[0].read(&mut [0; 1])).await.expect("an unused one is evicted");
    assert!(matches!(evicted, Ok(0) | Err(_)), "{evicted:?}");
    used.write_all(request).await.unwrap();
    let length = tokio::time::timeout(LIMIT, used.read(&mut response)).await.expect("a response").unwrap();
    assert!(response[..length].starts_with(b"HTTP/1.1 405"), "{}", String::from_utf8_lossy(&response[..length]));
}

/// More reviews than there are slots. None of them ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reviews_held_open_beyond_the_limit_are_evicted() {
    let server = WebhookServer::new(25);
    let (mut body_senders, mut responses) = (vec![], FuturesUnordered::new());
    for _ in 0..3 {
        let connection = server.connect().await;
        // The client assumes the server's stream limit from the start, because otherwise it would wait for the server's
        // settings before it opens streams.
        let mut builder = client::conn::http2::Builder::new(TokioExecutor::new());
        builder.initial_max_send_streams(400);
        let (mut sender, serving) = builder.handshake(TokioIo::new(connection)).await.unwrap();
        tokio::spawn(serving);
        for _ in 0..400 {
            let (body_sender, body) = Channel::<Bytes>::new(1);
            let request = http::Request::post("https://x/inject").header("content-type", "application/json").body(body);
            sender.ready().await.unwrap();
            responses.push(tokio::spawn(sender.send_request(request.unwrap())));
            body_senders.push(body_sender);
        }
    }
    // The oldest review is evicted, on whichever connection it is.
    let first = tokio::time::timeout(LIMIT, responses.next()).await.expect("a response").unwrap().unwrap().unwrap();
    assert_eq!(first.status(), 429);
    let body = first.into_body().collect().await.unwrap().to_bytes();
    assert_eq!(body, "too many reviews at once\n");
    assert_pod_is_injected(&server).await;
}

#[tokio::test]
async fn a_drain_closes_idle_connections_and_still_serves_new_ones() {
    let server = WebhookServer::new(24);
    let mut idle = server.connect().await;
    idle.write_all(b"GET /else HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let length = idle.read(&mut [0; 4096]).await.unwrap();
    assert!(length > 0);
    server.drain.trigger().drain("the test ends");
    let ended = tokio::time::timeout(LIMIT, idle.read(&mut [0; 1])).await.expect("it is closed");
    assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}");
    assert_pod_is_injected(&server).await;
    let mut late = server.connect().await;
    server.drain.trigger().close("the test ends");
    let ended = tokio::time::timeout(LIMIT, late.read(&mut [0; 1])).await.expect("it is closed");
    assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}");
}

/// Returns a strategy for any JSON.
fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i32>().prop_map(Value::from),
        "\\PC{0,6}".prop_map(Value::from)
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        let fields = proptest::collection::vec(("[a-zA-Z/~.]{1,6}", inner.clone()), 0..3);
        prop_oneof![
            proptest::collection::vec(inner, 0..3).prop_map(Value::from),
            fields.prop_map(|fields| fields.into_iter().collect())
        ]
    })
}

const FIELDS: [&str; 8] = ["uid", "kind", "namespace", "operation", "object", "oldObject", "dryRun", "subResource"];

proptest! {
    #[test]
    fn any_json_in_a_review_is_handled(document in any_json(), field in prop::sample::select(&FIELDS[..]), old: bool) {
        let _ = AdmissionRequest::parse(document.to_string().as_bytes());
        let mut review_json = review(pod_creation("shop", &pod()));
        review_json["request"][field] = document.clone();
        if old {
            review_json["request"]["oldObject"] = json!({ "spec": 1 });
        }
        if let Ok(request) = AdmissionRequest::parse(review_json.to_string().as_bytes()) {
            let values = Values::new("mesh.example".parse().unwrap(), "us-east".parse().unwrap());
            let labels = BTreeMap::from([("istio-injection".to_owned(), "enabled".to_owned())]);
            let injector = Injector::new(Arc::new(ArcSwap::from_pointee(values)), Arc::new(move |_| Some(labels.clone())));
            let injected = injector.review(&request).response().unwrap().to_json(&request);
            prop_assert!(injected["response"]["allowed"].is_boolean());
            let validated = validation::review(&request);
            prop_assert!(validated.to_json(&request)["response"]["allowed"].is_boolean());
            let changed = AdmissionResponse { patched_object: Some(document), ..AdmissionResponse::allowed() };
            prop_assert!(changed.to_json(&request)["response"]["uid"].is_string());
        }
    }

    #[test]
    fn any_bytes_are_rejected(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        prop_assert!(AdmissionRequest::parse(&bytes).is_err());
    }
}
