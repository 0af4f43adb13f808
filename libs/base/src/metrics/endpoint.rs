//! Answers scrapes. `/metrics` has the metrics of this process. `/stats/prometheus` also has those of a sidecar's
//! application, as in Istio. The text is made while the scraper reads it.

use std::{pin::Pin, sync::Arc};

use axum::{
    Router,
    body::{Body, Bytes},
    extract::State,
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
    routing::get,
};
use prometheus::Registry;
use tokio_stream::StreamExt;

use super::{Format, Pieces, pieces};

/// The result of an asynchronous method of a trait object.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Metrics that are in no [`Registry`]: there are too many of them, or they are read at each scrape.
pub trait Source: Send + Sync {
    /// Returns their text.
    fn pieces(&self, format: Format) -> Pending<'_, Pieces>;
}

/// An application whose metrics follow those of this process.
pub trait Application: Send + Sync {
    /// Returns its whole exposition, in `format` or else as text. `None`: it failed. `headers` are the scraper's.
    fn scrape<'a>(&'a self, format: Format, headers: &'a HeaderMap) -> Pending<'a, Option<(Format, Body)>>;
}

/// Everything that a scrape reads.
#[derive(Default)]
pub(crate) struct Endpoint {
    pub(crate) registry: Registry,
    pub(crate) sources: Vec<Box<dyn Source>>,
    pub(crate) application: Option<Box<dyn Application>>,
}

impl Endpoint {
    /// Returns all routes, and one that never has the application's metrics.
    pub(crate) fn routes(self) -> [Router; 2] {
        let own = async |State(this): State<Arc<Self>>, headers: HeaderMap| this.scrape(&headers, None).await;
        let merged = async |State(this): State<Arc<Self>>, headers: HeaderMap| {
            this.scrape(&headers, this.application.as_deref()).await
        };
        let all = Router::new().route("/metrics", get(own)).route("/stats/prometheus", get(merged));
        let this = Arc::new(self);
        [all, Router::new().route("/stats/prometheus", get(own))].map(|routes| routes.with_state(Arc::clone(&this)))
    }

    async fn scrape(&self, headers: &HeaderMap, application: Option<&dyn Application>) -> Response {
        let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
        let format = Format::negotiate(accept.unwrap_or_default());
        let scraped = match application {
            Some(application) => application.scrape(format, headers).await,
            None => None,
        };
        let (format, end) = scraped.unwrap_or_else(|| (format, format.end().into()));
        let mut families = self.registry.gather();
        if application.is_some() {
            // The application has metrics of these names too.
            for family in families.iter_mut().filter(|family| family.name().starts_with("process_")) {
                family.set_name(format!("isthmus_proxy_{}", family.name()));
            }
        }
        let mut text = pieces(families, format);
        for source in &self.sources {
            text = Box::new(text.chain(source.pieces(format).await));
        }
        let text = tokio_stream::iter(text.map(Bytes::from).map(Ok)).chain(end.into_data_stream());
        ([(header::CONTENT_TYPE, format.content_type())], Body::from_stream(text)).into_response()
    }
}
