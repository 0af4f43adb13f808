//! Scrapes the application whenever Prometheus scrapes the sidecar, so that a pod needs one port for both. The
//! application's text is passed on unread, and takes no memory whatever its size.

use std::{error::Error, io, net::SocketAddr, time::Duration};

use axum::body::Body;
use http::{HeaderMap, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use isthmus_mesh::family;
use isthmus_runtime::{
    errors,
    logs::OnChange,
    metrics::{Application, Format, Pending},
};
use parking_lot::Mutex;
use prometheus::{IntGauge, Registry};
use tokio::net::TcpStream;

use isthmus_runtime::network::Network;

use crate::{config::Settings, metrics::catalog, upstream::dial::Dial};

/// The field in which Prometheus tells how long it waits.
const TIMEOUT_HEADER: &str = "x-prometheus-scrape-timeout-seconds";
/// Prometheus' default, and the most that a scraper may ask for.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_TIMEOUT: Duration = Duration::from_secs(120);

/// The client of the application's metrics.
pub(crate) struct Scraper {
    dial: Dial,
    is_pod: bool,
    path: String,
    up: IntGauge,
    last_failure: Mutex<OnChange>,
}

impl Scraper {
    /// Returns a scraper if the configuration names the application's metrics.
    pub(crate) fn new(config: &Settings, registry: &Registry) -> Result<Option<Self>, prometheus::Error> {
        let Some(target) = &config.application_metrics else { return Ok(None) };
        let address = SocketAddr::new(config.application, target.port);
        if config.is_own_port(address) {
            tracing::error!(%address, "application_metrics is ignored: it names a port of the sidecar itself");
            return Ok(None);
        }
        let up = catalog::APPLICATION_SCRAPE_UP.register(registry)?;
        let path = format!("/{}", target.path.trim_start_matches('/'));
        Ok(Some(Self {
            dial: Dial::application(address, config.capture, None),
            is_pod: config.capture.is_some(),
            path,
            up,
            last_failure: Mutex::default(),
        }))
    }

    async fn request(&self, format: Format, timeout: Duration) -> Result<(Format, Body), Box<dyn Error + Send + Sync>> {
        let accept = match format {
            Format::Text => "text/plain;version=0.0.4,*/*;q=0.1",
            Format::OpenMetrics => {
                "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5,*/*;q=0.1"
            }
        };
        let request = Request::get(&self.path)
            .header(header::HOST, self.dial.to.to_string())
            .header(header::ACCEPT, accept)
            .header(header::ACCEPT_ENCODING, "identity")
            .header(TIMEOUT_HEADER, timeout.as_secs_f64().to_string())
            .body(Body::empty())?;
        let stream = TokioIo::new(self.connect().await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        tokio::spawn(tokio::time::timeout(MAX_TIMEOUT, connection));
        let (head, body) = sender.send_request(request).await?.into_parts();
        if head.status != StatusCode::OK {
            return Err(format!("the response has status {}", head.status).into());
        }
        if head.headers.get(header::CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
            return Err("the response is compressed".into());
        }
        let content_type = head.headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        Ok((Format::negotiate(content_type.unwrap_or_default()), Body::new(body)))
    }

    /// Istio scrapes `localhost`, so an application in a pod may listen there only.
    async fn connect(&self) -> io::Result<TcpStream> {
        let network = Network::default();
        let connected = self.dial.connect(&network).await;
        if connected.is_err() && self.is_pod {
            for loopback in family::LOOPBACKS {
                if let Ok(stream) = network.connect((loopback, self.dial.to.port()).into()).await {
                    return Ok(stream);
                }
            }
        }
        connected
    }
}

impl Application for Scraper {
    fn scrape<'a>(&'a self, format: Format, headers: &'a HeaderMap) -> Pending<'a, Option<(Format, Body)>> {
        Box::pin(async move {
            let timeout = timeout(headers);
            let scraped = tokio::time::timeout(timeout, self.request(format, timeout)).await;
            let scraped = scraped.unwrap_or_else(|_| Err("it did not respond in time".into()));
            self.up.set(scraped.is_ok().into());
            match scraped.as_ref().map_err(|error| errors::chain(error.as_ref())) {
                Ok(_) => _ = self.last_failure.lock().clear(),
                Err(reason) if self.last_failure.lock().is_new(&reason) => {
                    let (address, path) = (self.dial.to, &self.path);
                    tracing::warn!(%address, path, reason, "the application's metrics cannot be read");
                }
                Err(_) => {}
            }
            scraped.ok()
        })
    }
}

/// Returns most of the scraper's time. The rest is for the sidecar's own metrics.
fn timeout(headers: &HeaderMap) -> Duration {
    let asked = || Duration::try_from_secs_f64(headers.get(TIMEOUT_HEADER)?.to_str().ok()?.parse().ok()?).ok();
    asked().unwrap_or(DEFAULT_TIMEOUT).min(MAX_TIMEOUT) * 4 / 5
}
