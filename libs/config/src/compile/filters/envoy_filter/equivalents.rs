//! Names the feature of the mesh that does what a refused patch is for.

/// Parts of the names of Envoy's filters and fields, in lower case and without underscores. The first match counts.
const EQUIVALENTS: [(&[&str], &str); 26] = [
    (&["extauthz"], "write the filter with a typed_config of ExtAuthz, or use a CUSTOM AuthorizationPolicy"),
    (&["merge on httpfilter"], "add a filter with INSERT_BEFORE, and give it all its settings there"),
    (&["jwtauthn", "jwtauthentication"], "use a RequestAuthentication"),
    (&["rbac"], "use an AuthorizationPolicy"),
    (
        &["oauth2"],
        "let an external authorizer such as oauth2-proxy log users in, with a CUSTOM AuthorizationPolicy as in \
         docs/security/external-authorization.md#log-users-in",
    ),
    (&["cors"], "use corsPolicy in a VirtualService"),
    (&[".fault"], "use fault in a VirtualService"),
    (&["grpcweb"], "name the port of the Service grpc-web"),
    (&["gzip"], "insert the filter envoy.filters.http.compressor"),
    (&["upstreamproxyprotocol"], "use trafficPolicy.proxyProtocol in a DestinationRule"),
    (&["proxyprotocol"], "use gatewayTopology.proxyProtocol"),
    (&["originalipdetection"], "use gatewayTopology.numTrustedProxies"),
    (&["normalizepath", "mergeslashes", "escapedslashes"], "use meshConfig.pathNormalization"),
    (&["accesslog"], "use accessLogging in a Telemetry"),
    (&["tracing"], "use tracing in a Telemetry"),
    (&["istio.stats", "attributegen"], "use metrics in a Telemetry"),
    (&["on cluster"], "a DestinationRule sets the timeouts, pools, TLS and load balancing of a service"),
    (&["on filterchain", "transportsocket"], "a Gateway sets the TLS of its servers"),
    (&["idletimeout"], "set stream_idle_timeout of the connection manager, or connectionPool in a DestinationRule"),
    (&["retrypolicy"], "use retries in a VirtualService"),
    (&["hashpolicy", "statefulsession"], "use loadBalancer.consistentHash in a DestinationRule"),
    (&["mirrorpolicies"], "use mirrors in a VirtualService"),
    (&["rewrite"], "use rewrite in a VirtualService"),
    (&["redirect"], "use redirect in a VirtualService"),
    (&["requesttimeout", "maxstreamduration"], "use timeout in a VirtualService"),
    (&["on httproute", "on virtualhost"], "a VirtualService adds and changes routes"),
];

/// Returns what to use in place of a filter, a field or an operation.
pub(super) fn of(subject: &str) -> Option<&'static str> {
    let subject = subject.to_ascii_lowercase().replace('_', "");
    let found = EQUIVALENTS.iter().find(|(names, _)| names.iter().any(|name| subject.contains(name)));
    found.map(|(_, remedy)| *remedy)
}
