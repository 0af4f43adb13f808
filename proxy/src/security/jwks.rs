//! Fetches the key sets of JWT rules. One worker does it for the process, when [`crate::jwt::KeyStore`] asks.

use std::rc::Rc;

use isthmus_mesh::jwt::{Key, KeySource, MAX_KEY_SET_BYTES, ProxySettings, Url, parse_key_set};
use prometheus::{IntCounterVec, Registry};
use serde_json::Value;
use tokio::{sync::Semaphore, time::timeout};

use crate::{metrics::catalog, routing::callout::download::Download, worker::Worker};

/// Fetches that run at once. A workload may have thousands of issuers.
const MAX_FETCHES: usize = 32;

/// Fetches key sets and counts the results.
pub(crate) struct Fetcher {
    results: IntCounterVec,
}

impl Fetcher {
    pub(crate) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        Ok(Self { results: catalog::JWKS_FETCHES.register(registry)? })
    }

    pub(crate) async fn serve(self, worker: Rc<Worker>) {
        let permits = Semaphore::new(MAX_FETCHES);
        let fetching = worker.shared.jwt_keys.keep_fresh(async |source, limit| {
            let _permit = permits.acquire().await;
            let fetched = timeout(limit, Box::pin(fetch(&worker, source))).await;
            let keys = fetched.unwrap_or_else(|_| Err(format!("no answer within the rule's timeout of {limit:?}")));
            self.results.with_label_values(&[if keys.is_ok() { "success" } else { "failure" }]).inc();
            keys
        });
        fetching.await;
    }
}

async fn fetch(worker: &Rc<Worker>, source: &KeySource) -> Result<Vec<Key>, String> {
    let proxies = &http_proxies(worker);
    let download = async |url: &Url| Download { worker, url, max_bytes: MAX_KEY_SET_BYTES, proxies }.run().await;
    let json = match source {
        KeySource::Jwks(json) => json.clone().into_bytes(),
        KeySource::JwksUri(url) => download(&url.parse()?).await?,
        KeySource::Discovery(url) => {
            let url = url.parse().map_err(|_| "the issuer is no URL for OpenID discovery; set jwksUri or jwks")?;
            download(&discovered(&url, &download(&url).await?)?).await?
        }
    };
    // An issuer that withdraws its last key has not failed.
    let is_empty = || field(&json, "keys") == Some(Value::Array(vec![]));
    parse_key_set(&json).or_else(|reason| if is_empty() { Ok(vec![]) } else { Err(reason) })
}

/// Returns the HTTP proxies of the mesh configuration, or else those of the environment.
fn http_proxies(worker: &Worker) -> ProxySettings {
    // All ports have the same settings.
    let configured = worker.shared.policies.of_port(0).and_then(|policies| policies.settings.jwks_proxy.clone());
    configured.unwrap_or_else(|| ProxySettings::from_environment(|name| std::env::var(name).ok()))
}

/// Returns the URL of the keys in an issuer's configuration.
fn discovered(issuer: &Url, json: &[u8]) -> Result<Url, &'static str> {
    match field(json, "jwks_uri").and_then(|url| url.as_str()?.parse::<Url>().ok()) {
        None => Err("the OpenID configuration has no valid jwks_uri; set jwksUri"),
        Some(url) if issuer.has_tls && !url.has_tls => Err("the jwks_uri of an https issuer is not https; set jwksUri"),
        Some(url) => Ok(url),
    }
}

fn field(json: &[u8], name: &str) -> Option<Value> {
    serde_json::from_slice::<Value>(json).ok()?.get_mut(name).map(Value::take)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discovery_does_not_lead_from_https_to_http() {
        let of = |issuer: &str| discovered(&issuer.parse().unwrap(), br#"{"jwks_uri": "http://keys.test"}"#);
        assert_eq!(of("http://issuer.test").unwrap().host, "keys.test");
        assert!(of("https://issuer.test").unwrap_err().contains("not https"));
    }
}
