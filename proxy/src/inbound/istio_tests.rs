//! Calls between a sidecar and a real Envoy that has the TLS settings of Istio's proxies. A fake CA stands in for istiod,
//! and the tests stand in for the feed and for traffic capture.

mod authority;
mod certificates;
mod envoy;
mod hbone;
mod sidecar;
mod sidecars;
mod waypoints;

use std::time::Duration;

use tokio::task::LocalSet;

async fn run(test: impl Future<Output = ()>) {
    tokio::time::timeout(Duration::from_secs(60), LocalSet::new().run_until(test)).await.unwrap();
}
