//! The page, its script and its styles. They are part of the program, and are compressed at their first request.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::LazyLock,
};

use axum::{
    body::Bytes,
    http::{HeaderMap, StatusCode, Uri},
    response::{IntoResponse, Redirect, Response},
};
use flate2::Compression;
use isthmus_api::dashboard::RELAYED_PAGE_TYPE;

use super::{
    access::LOGIN_HEADER,
    encoding::{accepts_gzip, gzip},
    guard::header,
};

struct Asset {
    path: &'static str,
    media_type: &'static str,
    plain: &'static [u8],
    compressed: Option<Bytes>,
    etag: String,
}

static ASSETS: LazyLock<[Asset; 4]> = LazyLock::new(|| {
    [
        Asset::new("/", "text/html; charset=utf-8", include_bytes!("../../../libs/dashboard/assets/index.html")),
        Asset::new(
            "/app.js",
            "text/javascript; charset=utf-8",
            include_bytes!("../../../libs/dashboard/assets/app.js"),
        ),
        Asset::new("/app.css", "text/css; charset=utf-8", include_bytes!("../../../libs/dashboard/assets/app.css")),
        Asset::new("/icon.svg", "image/svg+xml", include_bytes!("../../../libs/dashboard/assets/icon.svg")),
    ]
});

impl Asset {
    fn new(path: &'static str, media_type: &'static str, plain: &'static [u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        plain.hash(&mut hasher);
        let etag = format!("W/\"{:x}\"", hasher.finish());
        Self { path, media_type, plain, compressed: gzip(plain, Compression::default()).ok(), etag }
    }
}

pub(super) async fn serve(uri: Uri, headers: HeaderMap) -> Response {
    let Some(asset) = ASSETS.iter().find(|asset| asset.path == uri.path()) else { return redirect_to_page(&uri) };
    let is_relayed_page = asset.path == "/" && headers.contains_key(LOGIN_HEADER);
    let media_type = if is_relayed_page { RELAYED_PAGE_TYPE } else { asset.media_type };
    let head = [("content-type", media_type), ("etag", &asset.etag), ("cache-control", "no-cache")];
    if header(&headers, "if-none-match").is_some_and(|known| known.contains(&asset.etag)) {
        return (StatusCode::NOT_MODIFIED, head).into_response();
    }
    match asset.compressed.clone().filter(|_| accepts_gzip(&headers)) {
        Some(compressed) => (head, [("content-encoding", "gzip")], compressed).into_response(),
        None => (head, asset.plain).into_response(),
    }
}

/// The page has its routes in the fragment, so `/trust` leads to `/#/trust`. The address is relative, for proxies that add
/// a prefix.
fn redirect_to_page(uri: &Uri) -> Response {
    if uri.path().starts_with("/api/") || uri.path().contains('.') {
        return StatusCode::NOT_FOUND.into_response();
    }
    let root = "../".repeat(uri.path().matches('/').count().saturating_sub(1));
    Redirect::temporary(&format!("./{root}#{}", uri.path_and_query().map_or("/", |page| page.as_str()))).into_response()
}
