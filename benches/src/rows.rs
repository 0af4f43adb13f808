//! The rows of `protocols`: each kind of traffic on each way through the mesh, with the most that it may cost.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use serde::Serialize;

use crate::{
    case::ProxyUnderTest,
    traffic::{LARGE, Pattern, Protocol, Traffic},
};

/// The proxies that traffic passes through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// Two sidecars in one cluster.
    Pair,
    /// Sidecars and gateways of two clusters. The tunnel of Isthmus is QUIC.
    Remote,
    /// The same between clusters that publish no UDP address, so the tunnel of Isthmus is TCP.
    TcpTunnel,
    /// As `Remote`, with lanes turned on in both clusters.
    Lanes,
}

/// One kind of traffic on one way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// The way.
    pub way: Way,
    /// The traffic.
    pub traffic: Traffic,
}

/// Upper bounds of the CPU time of Isthmus, divided by that of Envoy.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Bounds {
    /// The bound that must hold.
    pub required: f64,
    /// The bound that is aimed at.
    pub goal: f64,
}

/// Without lanes, the gateways encrypt large bodies a second time, packet by packet.
const LARGE_REMOTE: Bounds = Bounds { required: 2.70, goal: 1.70 };

impl Way {
    /// All ways, in the order of the results page.
    pub const ALL: [Self; 4] = [Self::Pair, Self::Remote, Self::TcpTunnel, Self::Lanes];

    /// The word in the name of a row.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Pair => "pair",
            Self::Remote => "remote",
            Self::TcpTunnel => "tcp-tunnel",
            Self::Lanes => "lanes",
        }
    }

    /// The heading of its rows.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::Pair => "In a cluster",
            Self::Remote => "Between clusters",
            Self::TcpTunnel => "Between clusters, without UDP",
            Self::Lanes => "Between clusters, with lanes",
        }
    }
}

impl Row {
    /// All rows, in the order of the results page.
    #[must_use]
    pub fn all() -> Vec<Self> {
        let on = |way| Traffic::all().into_iter().map(move |traffic| Self { way, traffic });
        // The sidecars do the same work on both tunnels, so the smallest and the largest messages show the difference.
        let shows_tunnel = |row: &Self| match row.traffic.protocol {
            Protocol::Http1 | Protocol::Grpc => row.traffic.pattern == Pattern::Concurrent,
            Protocol::Tcp => row.traffic.bytes == LARGE,
            Protocol::Http2 => false,
        };
        let is_heavy = |row: &Self| matches!(row.traffic.pattern, Pattern::Download | Pattern::Upload);
        let variants = on(Way::TcpTunnel).filter(shows_tunnel).chain(on(Way::Lanes).filter(is_heavy));
        on(Way::Pair).chain(on(Way::Remote)).chain(variants).collect()
    }

    /// The rows that match one of `filters`, or all rows without filters. A row matches a filter if its name has all
    /// the filter's words, which spaces or slashes separate.
    ///
    /// # Errors
    /// Fails if a filter matches no row; the error lists the words.
    pub fn select(filters: &[String]) -> Result<Vec<Self>> {
        let mut rows = Self::all();
        if let Some(filter) = filters.iter().find(|filter| !rows.iter().any(|row| row.matches(filter))) {
            let names: Vec<_> = rows.iter().map(|row| row.name()).collect();
            let words: BTreeSet<_> = names.iter().flat_map(|name| name.split('/')).collect();
            bail!("no row has all words of \"{filter}\"; choose among {}", Vec::from_iter(words).join(", "));
        }
        rows.retain(|row| filters.is_empty() || filters.iter().any(|filter| row.matches(filter)));
        Ok(rows)
    }

    /// A name such as `remote/http2/1MB/upload`.
    #[must_use]
    pub fn name(self) -> String {
        format!("{}/{}", self.way.name(), self.traffic.name())
    }

    fn matches(self, filter: &str) -> bool {
        let name = self.name();
        let mut words = filter.split([' ', '/']).filter(|word| !word.is_empty());
        words.all(|word| name.split('/').any(|part| part.eq_ignore_ascii_case(word)))
    }

    /// Returns false if a proxy is not measured in this row: some gRPC downloads fail through HAProxy 2.6.
    #[must_use]
    pub fn includes(self, proxy: ProxyUnderTest) -> bool {
        let is_grpc_download = self.traffic.protocol == Protocol::Grpc && self.traffic.pattern == Pattern::Download;
        !(proxy == ProxyUnderTest::Haproxy && is_grpc_download)
    }

    /// The bounds; `None` for the sizes between small and large, and for the tunnel over TCP.
    #[must_use]
    pub fn bounds(self) -> Option<Bounds> {
        let Traffic { protocol, bytes, pattern } = self.traffic;
        let bounds = |required, goal| Bounds { required, goal };
        let [pair, remote] = match pattern {
            Pattern::OneConnection => [bounds(0.42, 0.35), bounds(0.75, 0.55)],
            Pattern::NewConnections => [bounds(0.85, 0.60), bounds(1.00, 0.70)],
            Pattern::Concurrent => match protocol {
                Protocol::Http1 => [bounds(0.38, 0.30), bounds(0.52, 0.45)],
                Protocol::Http2 | Protocol::Grpc => [bounds(0.55, 0.40), bounds(0.75, 0.50)],
                Protocol::Tcp => [bounds(0.75, 0.60), bounds(1.00, 0.80)],
            },
            Pattern::Download | Pattern::Upload if bytes != LARGE => return None,
            Pattern::Download | Pattern::Upload => match protocol {
                Protocol::Http1 => [bounds(0.90, 0.70), LARGE_REMOTE],
                Protocol::Http2 | Protocol::Grpc => [bounds(1.00, 0.70), LARGE_REMOTE],
                Protocol::Tcp => [bounds(1.00, 0.75), LARGE_REMOTE],
            },
        };
        match self.way {
            Way::Pair => Some(pair),
            Way::Remote => Some(remote),
            Way::TcpTunnel => None,
            Way::Lanes => Some(bounds(1.40, 1.00)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(filters: &[&str]) -> Result<Vec<String>> {
        let filters: Vec<_> = filters.iter().map(|filter| (*filter).to_owned()).collect();
        Ok(Row::select(&filters)?.into_iter().map(Row::name).collect())
    }

    #[test]
    fn each_row_is_selected_by_its_name_alone() {
        for name in names(&[]).unwrap() {
            assert_eq!(names(&[&name]).unwrap(), [name]);
        }
    }

    #[test]
    fn a_row_needs_all_words_of_one_filter() {
        let selected = names(&["1mb remote tcp", "pair/one-connection"]).unwrap();
        assert_eq!(selected, ["pair/http1/300B/one-connection", "remote/tcp/1MB/download", "remote/tcp/1MB/upload"]);
    }

    #[test]
    fn a_filter_without_rows_is_an_error_that_lists_the_words() {
        let error = names(&["pair", "http3"]).unwrap_err().to_string();
        assert!(error.contains("\"http3\"") && error.contains("16kB") && error.contains("tcp-tunnel"), "{error}");
    }

    #[test]
    fn goals_are_stricter_than_required_bounds() {
        let bounds: Vec<_> = Row::all().into_iter().filter_map(Row::bounds).collect();
        assert_eq!(bounds.len(), 36);
        assert!(bounds.iter().all(|bounds| bounds.goal < bounds.required));
    }
}
