//! Heads and trailers beyond the limit.

use http::{HeaderMap, HeaderValue, Request, Response};

use super::{accept, client};
use crate::support::with_proxy;

/// Returns trailers with a field of this size in the middle. The digit 0 has the shortest Huffman code.
fn trailers(bytes: usize) -> HeaderMap {
    let fields = [("grpc-status", "0".to_owned()), ("large", "0".repeat(bytes)), ("checksum", "1".to_owned())];
    fields.into_iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
}

#[tokio::test]
async fn trailers_arrive_whole_or_break_the_response() {
    with_proxy(async |listener, proxy| {
        // The third size is beyond the limit of `h2` itself.
        for (bytes, is_allowed) in [(100_000, true), (120_000, false), (900_000, false)] {
            let (response, _upload) = client(proxy).await.send_request(Request::new(()), true).unwrap();
            let (_request, mut respond, _running) = accept(&listener).await;
            let mut download = respond.send_response(Response::new(()), false).unwrap();
            let mut body = response.await.unwrap().into_body();
            download.send_trailers(trailers(bytes)).unwrap();
            match body.trailers().await {
                Ok(received) => assert!(is_allowed && received == Some(trailers(bytes)), "{bytes} bytes"),
                Err(error) => assert!(!is_allowed, "{bytes} bytes: {error}"),
            }
        }
    })
    .await;
}

#[tokio::test]
async fn trailers_that_are_too_large_break_the_request() {
    with_proxy(async |listener, proxy| {
        let (_response, mut upload) = client(proxy).await.send_request(Request::new(()), false).unwrap();
        let (request, _respond, _running) = accept(&listener).await;
        upload.send_trailers(trailers(120_000)).unwrap();
        assert!(request.into_body().trailers().await.is_err());
    })
    .await;
}

#[tokio::test]
async fn a_head_that_is_too_large_is_refused_with_its_size_and_leaves_the_connection_open() {
    async fn status_and_text(response: h2::client::ResponseFuture) -> String {
        let (head, mut body) = response.await.unwrap().into_parts();
        let text = body.data().await.unwrap().unwrap();
        format!("{} {}", head.status.as_u16(), String::from_utf8_lossy(&text))
    }

    with_proxy(async |listener, proxy| {
        // Huffman's code does not shorten this letter.
        let large = "X".repeat(150_000);
        let mut sender = client(proxy).await;
        let request = Request::builder().header("large", &large).body(()).unwrap();
        let refusal = status_and_text(sender.send_request(request, true).unwrap().0).await;
        assert!(refusal.starts_with("431 its head has 1500"), "{refusal}");

        let (response, _upload) = sender.send_request(Request::new(()), true).unwrap();
        let (_request, mut respond, _running) = accept(&listener).await;
        respond.send_response(Response::builder().header("large", &large).body(()).unwrap(), true).unwrap();
        let refusal = status_and_text(response).await;
        assert!(refusal.starts_with("502") && refusal.ends_with("the limit is 96 KiB in 400 lines"), "{refusal}");
    })
    .await;
}

#[tokio::test]
async fn a_head_within_the_limit_passes_however_badly_it_compresses() {
    with_proxy(async |listener, proxy| {
        // This byte has a Huffman code of 26 bits.
        let large = HeaderValue::from_bytes(&vec![0xFF; 95_000]).unwrap();
        let request = Request::builder().header("large", &large).body(()).unwrap();
        let (response, _upload) = client(proxy).await.send_request(request, true).unwrap();
        let (_request, mut respond, _running) = accept(&listener).await;
        respond.send_response(Response::builder().header("large", &large).body(()).unwrap(), true).unwrap();
        assert!(response.await.unwrap().headers().get("large") == Some(&large));
    })
    .await;
}
