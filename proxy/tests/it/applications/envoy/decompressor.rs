//! Scripts, applications and clients see the same behind the filter `decompressor` as they do in Envoy.

use std::io::Read;

use axum::{Router, extract::Path, routing::get};
use bytes::Bytes;
use http::HeaderMap;
use http_body_util::Full;
use serde_json::{Value, json};

use super::{
    inserted::{Proxies, script},
    process::{extension, merge, yaml},
};

const PAGE: &str = "a page that is long enough to be compressed";
const GZIP: (&str, &str) = ("content-encoding", "gzip");
const NO_TRANSFORM: (&str, &str) = ("cache-control", "no-transform");

fn encode(coding: &str, plain: &[u8]) -> Vec<u8> {
    let mut reader: Box<dyn Read> = match coding {
        "gzip" => Box::new(flate2::read::GzEncoder::new(plain, flate2::Compression::default())),
        "br" => Box::new(brotli::CompressorReader::new(plain, 4096, 3, 18)),
        _ => Box::new(zstd::stream::read::Encoder::new(plain, 3).unwrap()),
    };
    let mut encoded = vec![];
    reader.read_to_end(&mut encoded).unwrap();
    encoded
}

fn application() -> Router {
    let page = |Path(coding): Path<String>| async move {
        let body = encode(&coding, PAGE.as_bytes());
        ([("content-encoding", coding), ("content-type", "text/html".to_owned())], body)
    };
    let describe = |headers: HeaderMap, body: Bytes| async move {
        let codings = ["accept-encoding", "content-encoding"].map(|name| headers.get(name));
        format!("{codings:?} {:.100} {}", body.escape_ascii().to_string(), body.len())
    };
    Router::new().route("/{coding}", get(page)).fallback(describe)
}

fn decompressor(library: &str, of_library: Value, settings: &str) -> Value {
    let library = extension(&format!("compression.{}.decompressor.v3.{library}", library.to_lowercase()), of_library);
    let settings = merge(yaml(settings), json!({ "decompressor_library": library }));
    extension("filters.http.decompressor.v3.Decompressor", settings)
}

#[tokio::test]
async fn each_coding_is_offered_and_decompressed_in_both_directions() {
    let filters = ["Gzip", "Brotli", "Zstd"].map(|library| decompressor(library, json!({}), "{}"));
    let proxies = Proxies::start(&filters, application()).await;
    proxies.compare("GET", "/", &[("accept-encoding", "gzip;q=0, deflate")], b"").await;
    for coding in ["gzip", "br", "zstd"] {
        assert_eq!(proxies.compare("GET", &format!("/{coding}"), &[], b"").await.body, PAGE);
        let body = encode(coding, PAGE.as_bytes());
        assert!(proxies.compare("POST", "/", &[("content-encoding", coding)], &body).await.body.contains(PAGE));
        proxies.compare("POST", "/", &[("content-encoding", coding), NO_TRANSFORM], &body).await;
    }
    for client in &proxies.ours {
        assert_eq!(client.send("POST", "/", &[GZIP], PAGE).await.status, 400);
        let zeros = Full::new(Bytes::from(encode("gzip", &vec![0; 1 << 20])));
        assert_eq!(client.send_body("POST", "/", &[GZIP], zeros).await.status, 413);
    }
}

#[tokio::test]
async fn each_direction_and_the_ratio_have_settings() {
    let settings = "
request_direction_config: {common_config: {ignore_no_transform_header: true}}
response_direction_config: {common_config: {enabled: {default_value: false, runtime_key: a}}}";
    let filter = decompressor("Gzip", json!({ "max_inflate_ratio": 1032 }), settings);
    let proxies = Proxies::start(&[filter], application()).await;
    let zeros = encode("gzip", &vec![0; 500_000]);
    assert!(proxies.compare("POST", "/", &[GZIP, NO_TRANSFORM], &zeros).await.body.ends_with(" 500000"));
    assert_eq!(proxies.compare("GET", "/gzip", &[], b"").await.header("content-encoding"), "gzip");
}

#[tokio::test]
async fn a_script_between_a_compressor_and_a_decompressor_rewrites_a_compressed_page() {
    let gzip = extension("compression.gzip.compressor.v3.Gzip", json!({}));
    let shout = "function envoy_on_response(handle)
        for chunk in handle:bodyChunks() do chunk:setBytes(chunk:getBytes(0, chunk:length()):upper()) end
    end";
    let filters = [
        extension("filters.http.compressor.v3.Compressor", json!({ "compressor_library": gzip })),
        script(shout),
        decompressor("Gzip", json!({}), "{}"),
    ];
    let proxies = Proxies::start(&filters, application()).await;
    assert_eq!(proxies.compare("GET", "/gzip", &[], b"").await.body, PAGE.to_uppercase());
    let reply = proxies.compare("GET", "/gzip", &[("accept-encoding", "gzip")], b"").await;
    assert_eq!(reply.header("content-encoding"), "gzip");
}
