//! Translates the fields of one traffic policy to the model, with Istio's defaults.

use std::time::Duration;

use isthmus_mesh::model::{
    Algorithm, ClientTls, ConnectionPool, ConsistentHash, Distribution, HashCookie, HashKey, HashTableKind,
    Http2Keepalive, LoadBalancer, LocalityOrder, LocalitySetting, OutlierDetection, OutlierRules, RetryBudget,
    TcpKeepalive, TrafficPolicy, Tunnel, Warmup, credential::reference,
};

use crate::resource::istio::destination_rule::{self as spec, H2UpgradePolicy, SimpleLb};

/// Replaces each part of `policy` that `written` sets. `object` names the DestinationRule.
pub(super) fn apply(policy: &mut TrafficPolicy, written: &spec::TrafficPolicy, object: &str, namespace: &str) {
    if let Some(balancer) = &written.load_balancer {
        policy.load_balancer = load_balancer(balancer, object);
    }
    if let Some(pool) = &written.connection_pool {
        policy.connect_timeout = pool.tcp.connect_timeout.unwrap_or(TrafficPolicy::default().connect_timeout);
        policy.connection_pool =
            Some(connection_pool(pool)).filter(|pool| *pool != ConnectionPool::default()).map(Box::new);
    }
    if let Some(outlier) = &written.outlier_detection {
        policy.outlier_detection = outlier_detection(outlier);
    }
    if let Some(tls) = &written.tls {
        policy.tls = Some(Box::new(client_tls(tls, namespace)));
    }
    if let Some(tunnel) = &written.tunnel {
        policy.tunnel = Some(Box::new(Tunnel { host: tunnel.target_host.clone(), port: tunnel.target_port }));
    }
    if let Some(protocol) = &written.proxy_protocol {
        policy.proxy_protocol = Some(protocol.version);
    }
    if let Some(budget) = &written.retry_budget {
        policy.retry_budget = Some(RetryBudget {
            percent: budget.percent.unwrap_or(20.0),
            min_concurrency: if_set(budget.min_retry_concurrency).unwrap_or(3),
            interval: budget.budget_interval.unwrap_or_default(),
        });
    }
}

fn if_set(number: u32) -> Option<u32> {
    (number > 0).then_some(number)
}

fn load_balancer(written: &spec::LoadBalancer, object: &str) -> LoadBalancer {
    let algorithm = match (&written.consistent_hash, written.simple.unwrap_or_default()) {
        (Some(hash), _) => hash_key(hash).map_or(Algorithm::Random, |key| {
            Algorithm::Hash(Box::new(ConsistentHash { key, table: hash_table(hash) }))
        }),
        (None, SimpleLb::Unspecified | SimpleLb::LeastConn | SimpleLb::LeastRequest) => Algorithm::LeastRequest,
        (None, SimpleLb::RoundRobin) => Algorithm::RoundRobin,
        (None, SimpleLb::Random) => Algorithm::Random,
        (None, SimpleLb::Passthrough) => Algorithm::Passthrough,
    };
    let warmup = written.warmup.clone().unwrap_or_default();
    let warmup = warmup.duration.or(written.warmup_duration_secs).map(|duration| Warmup {
        duration,
        minimum_percent: warmup.minimum_percent.unwrap_or(10.0),
        aggression: warmup.aggression.unwrap_or(1.0),
    });
    let locality = written.locality_lb_setting.as_ref().map(|setting| {
        Box::new(LocalitySetting { source: format!("localityLbSetting of {object}"), order: locality_order(setting) })
    });
    LoadBalancer { algorithm, warmup, locality, ..LoadBalancer::default() }
}

pub(super) fn hash_key(hash: &spec::ConsistentHash) -> Option<HashKey> {
    let header = hash.http_header_name.as_ref().map(|name| HashKey::Header(name.to_ascii_lowercase()));
    header
        .or_else(|| hash.http_cookie.as_ref().map(cookie).map(HashKey::Cookie))
        .or_else(|| hash.http_query_parameter_name.clone().map(HashKey::QueryParameter))
        .or_else(|| hash.use_source_ip.then_some(HashKey::SourceAddress))
}

pub(super) fn hash_table(hash: &spec::ConsistentHash) -> HashTableKind {
    let ring_size = hash.ring_hash.as_ref().map_or(hash.minimum_ring_size, |ring| ring.minimum_ring_size);
    match &hash.maglev {
        Some(maglev) => HashTableKind::Maglev(if_set(maglev.table_size).unwrap_or(65537)),
        None => HashTableKind::Ring(if_set(ring_size).unwrap_or(1024)),
    }
}

fn cookie(written: &spec::HttpCookie) -> HashCookie {
    let attributes = written.ttl.map(|ttl| {
        let age = (ttl.as_secs() > 0).then(|| format!("; Max-Age={}", ttl.as_secs()));
        let path = (!written.path.is_empty()).then(|| format!("; Path={}", written.path));
        let others = written.attributes.iter().filter(|attribute| !attribute.name.eq_ignore_ascii_case("HttpOnly"));
        let others = others.map(
            |spec::CookieAttribute { name, value }| {
                if value.is_empty() { format!("; {name}") } else { format!("; {name}={value}") }
            },
        );
        age.into_iter().chain(path).chain(others).collect::<String>() + "; HttpOnly"
    });
    HashCookie { name: written.name.clone(), attributes }
}

fn locality_order(setting: &spec::LocalityLbSetting) -> LocalityOrder {
    let spec::LocalityLbSetting { distribute, failover, failover_priority: labels, enabled } = setting.clone();
    if enabled == Some(false) {
        LocalityOrder::Any
    } else if distribute.is_empty() {
        // Reversed, so that the first entry for a region stays.
        LocalityOrder::Failover { labels, regions: failover.into_iter().rev().map(|one| (one.from, one.to)).collect() }
    } else {
        LocalityOrder::Distribute(
            distribute.into_iter().map(|one| Distribution { from: one.from, to: one.to }).collect(),
        )
    }
}

pub(in crate::compile) fn connection_pool(spec::ConnectionPool { tcp, http }: &spec::ConnectionPool) -> ConnectionPool {
    let probes = |keepalive: &spec::TcpKeepalive| TcpKeepalive {
        probes: if_set(keepalive.probes),
        time: keepalive.time,
        interval: keepalive.interval,
    };
    let pings =
        |pings: &spec::Http2KeepAlive| Some(Http2Keepalive { interval: pings.interval?, timeout: pings.timeout? });
    ConnectionPool {
        max_connections: if_set(tcp.max_connections),
        max_pending_requests: if_set(http.http1_max_pending_requests),
        max_requests: if_set(http.http2_max_requests),
        max_retries: if_set(http.max_retries),
        max_requests_per_connection: if_set(http.max_requests_per_connection),
        max_concurrent_streams: if_set(http.max_concurrent_streams),
        max_connection_duration: tcp.max_connection_duration,
        tcp_idle_timeout: tcp.idle_timeout.filter(|timeout| !timeout.is_zero()),
        http_idle_timeout: http.idle_timeout,
        tcp_keepalive: tcp.tcp_keepalive.as_ref().map(probes),
        http2_keepalive: http.http2_keep_alive.as_ref().and_then(pings),
        use_client_protocol: http.use_client_protocol,
        http2_upgrade: match (http.use_client_protocol, http.h2_upgrade_policy) {
            (true, _) | (_, H2UpgradePolicy::DoNotUpgrade) => Some(false),
            (_, H2UpgradePolicy::Upgrade) => Some(true),
            (_, H2UpgradePolicy::Default) => None,
        },
    }
}

fn outlier_detection(written: &spec::OutlierDetection) -> OutlierDetection {
    let default = OutlierDetection::default();
    let local_failures = written.consecutive_local_origin_failures.and_then(if_set).unwrap_or(5);
    let rules = OutlierRules {
        interval: written.interval.unwrap_or(Duration::from_secs(10)),
        consecutive_gateway_errors: written.consecutive_gateway_errors.unwrap_or(written.consecutive_errors),
        consecutive_local_failures: written.split_external_local_origin_errors.then_some(local_failures),
        min_health_percent: written.min_health_percent,
        error_statuses: written.outlier_detection_http_error_codes.clone(),
        failure_percent: written.failure_percentage_threshold.and_then(if_set),
    };
    OutlierDetection {
        consecutive_errors: written.consecutive_5xx_errors.unwrap_or(default.consecutive_errors),
        base_ejection: written.base_ejection_time.unwrap_or(default.base_ejection),
        max_ejection_percent: if_set(written.max_ejection_percent).unwrap_or(10),
        rules: Some(Box::new(rules)),
    }
}

fn client_tls(written: &spec::ClientTlsSettings, namespace: &str) -> ClientTls {
    let text = |text: &String| (!text.is_empty()).then(|| text.clone());
    ClientTls {
        mode: written.mode,
        sni: text(&written.sni),
        subject_alt_names: written.subject_alt_names.clone(),
        insecure_skip_verify: written.insecure_skip_verify,
        ca_pem: None,
        ca_file: text(&written.ca_certificates),
        crl_file: text(&written.ca_crl),
        certificate_file: text(&written.client_certificate),
        key_file: text(&written.private_key),
        credential_name: text(&written.credential_name).map(|name| reference(namespace, &name)),
        ca_credential_name: text(&written.ca_cert_credential_name).map(|name| reference(namespace, &name)),
    }
}
