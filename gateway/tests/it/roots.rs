//! A gateway whose certificate is signed by an unexpected root is refused, and the log has the reason.

use std::{
    io::Write,
    sync::{Arc, Mutex},
    time::Duration,
};

use crate::support::{Cluster, LIMIT, NO_MEMBER, call, header};
use isthmus_runtime::tls;
use rustls_pki_types::UnixTime;
use tracing_subscriber::fmt::MakeWriter;

/// The log lines of this thread.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Lines {
    type Writer = Self;
    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

impl Lines {
    fn warnings(&self) -> Vec<String> {
        let text = String::from_utf8_lossy(&self.0.lock().unwrap()).into_owned();
        text.lines().filter(|line| line.contains("WARN")).map(ToOwned::to_owned).collect()
    }
}

#[tokio::test]
async fn a_gateway_with_an_unexpected_root_is_refused_and_the_reason_is_logged_once() {
    let lines = Lines::default();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(lines.clone()).finish();
    let _guard = tracing::subscriber::set_default(subscriber);
    // The gateway at the address of west has another CA than east expects, as after a new installation without a join.
    let east = Cluster::new("east");
    let known = Cluster::new("west");
    let other = Cluster::new("west");
    let east_gateway = east.gateway("gateway", NO_MEMBER, &[&known]);
    let at_other = other.gateway("gateway", NO_MEMBER, &[&east]);
    at_other.apply([east.remote_cluster_at(&[east_gateway.tunnel])]);
    east_gateway.apply([known.remote_cluster_at(&[at_other.tunnel])]);
    let failed = east_gateway.context.metrics.dials.with_label_values(&["west", "failed"]);
    let refused_repeatedly = async {
        while failed.get() < 6 || lines.warnings().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(LIMIT, refused_repeatedly).await.expect("six dials fail");
    assert_eq!(call(&east, east_gateway.local, &header("west"), b"").await.outcome(), "no_tunnel");
    assert!(east_gateway.context.tunnels.all().is_empty(), "there is no tunnel in either direction");
    let warnings = lines.warnings();
    let about_west: Vec<_> = warnings.iter().filter(|line| line.contains("cluster=west")).collect();
    assert!(
        about_west.iter().any(|line| {
            line.contains("signed by no root of its own trust domain west.mesh.test")
                && line.contains("spiffe://west.mesh.test/ns/isthmus-system/sa/gateway")
        }),
        "{warnings:?}"
    );
    // There is one line for each dialled tunnel, not for each attempt.
    assert!(about_west.len() <= 2, "{about_west:?}");
}

/// A clock that is an hour behind. To it, the other cluster's is an hour ahead.
#[derive(Debug)]
struct HourBehind;

impl rustls::time_provider::TimeProvider for HourBehind {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs() - 3600)))
    }
}

#[tokio::test]
async fn both_ends_of_a_tunnel_ask_about_clocks_that_differ_by_an_hour() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    let config =
        tls::client_config(&west.identity("gateway", &[&east]), tls::AllowedPeers::Any, &[b"isthmus-tunnel/1"]);
    let mut config = Arc::unwrap_or_clone(config);
    config.time_provider = Arc::new(HourBehind);
    let config = quinn::ClientConfig::new(Arc::new(quinn::crypto::rustls::QuicClientConfig::try_from(config).unwrap()));
    let endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let both = async {
        loop {
            let error = endpoint.connect_with(config.clone(), gateway.tunnel, "gateway").unwrap().await.unwrap_err();
            let report = format!("{:?}", gateway.reports.recv().await.unwrap());
            if [error.to_string(), report].iter().all(|text| text.contains("is a clock wrong?")) {
                return;
            }
        }
    };
    tokio::time::timeout(LIMIT, both).await.unwrap();
}
