//! The formats of access logs: text or JSON with Envoy's command operators, and the default ones.

mod json;
mod operator;
mod template;
mod write;

pub use self::{json::JsonTemplate, template::Template, write::timestamp};
use super::attribute::{Attribute, Attributes};

const REQUEST: &str = r#"[%START_TIME%] "%REQ(:METHOD)% %PATH% %PROTOCOL%" %RESPONSE_CODE% %RESPONSE_FLAGS%"#;
const REASONS: &str =
    r#"%RESPONSE_CODE_DETAILS% %CONNECTION_TERMINATION_DETAILS% "%UPSTREAM_TRANSPORT_FAILURE_REASON%""#;
const AMOUNTS: &str = "%BYTES_RECEIVED% %BYTES_SENT% %DURATION% %RESP(X-ENVOY-UPSTREAM-SERVICE-TIME)%";
const NAMES: &str =
    r#""%REQ(X-FORWARDED-FOR)%" "%REQ(USER-AGENT)%" "%REQ(X-REQUEST-ID)%" "%REQ(:AUTHORITY)%" "%UPSTREAM_HOST%""#;
const CONNECTIONS: &str = "%UPSTREAM_CLUSTER% %UPSTREAM_LOCAL_ADDRESS% %DOWNSTREAM_LOCAL_ADDRESS% \
                           %DOWNSTREAM_REMOTE_ADDRESS% %REQUESTED_SERVER_NAME% %ROUTE_NAME%";

/// The keys of the default JSON that have the name of their operator.
const OPERATOR_KEYS: &str = "start_time route_name path protocol response_code response_flags response_code_details \
    connection_termination_details bytes_received bytes_sent duration upstream_host upstream_cluster \
    upstream_local_address downstream_local_address downstream_remote_address requested_server_name \
    upstream_transport_failure_reason reporter gateway_path trace_id";
const OTHER_KEYS: [(&str, &str); 10] = [
    ("method", "REQ(:METHOD)"),
    ("authority", "REQ(:AUTHORITY)"),
    ("x_forwarded_for", "REQ(X-FORWARDED-FOR)"),
    ("user_agent", "REQ(USER-AGENT)"),
    ("request_id", "REQ(X-REQUEST-ID)"),
    ("upstream_service_time", "RESP(X-ENVOY-UPSTREAM-SERVICE-TIME)"),
    ("source_cluster", "FILTER_STATE(downstream_peer:FIELD:cluster)"),
    ("destination_cluster", "FILTER_STATE(upstream_peer:FIELD:cluster)"),
    ("downstream_peer", "FILTER_STATE(downstream_peer:FIELD:principal)"),
    ("upstream_peer", "FILTER_STATE(upstream_peer:FIELD:principal)"),
];

/// The format of a line, with what stands for a missing value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LineFormat {
    /// Text.
    Text(Template, &'static str),
    /// JSON. `None`: keys without a value are left out.
    Json(JsonTemplate, Option<&'static str>),
}

impl LineFormat {
    /// Returns Envoy's default format, which a sidecar's own setting `text` stands for.
    #[must_use]
    pub fn sidecar_text() -> Self {
        Self::Text([REQUEST, AMOUNTS, NAMES].join(" ").try_into().unwrap_or_default(), "-")
    }

    /// Returns the format that a sidecar's own setting `json` stands for. It has no `null`.
    #[must_use]
    pub fn sidecar_json() -> Self {
        let mut keys = serde_json::Map::from(istio_json());
        // With a second, empty operator it is a text, in which TCP has `-`.
        keys.insert("protocol".into(), "%PROTOCOL%%REPORTER:0%".into());
        Self::Json(keys.try_into().unwrap_or_default(), Some("\"\""))
    }

    /// Appends the line for a request, with its line break.
    pub fn write(&self, out: &mut String, request: &impl Attributes) {
        match self {
            Self::Text(template, missing) => template.write(out, request, missing),
            Self::Json(template, missing) => template.write(out, request, *missing),
        }
        if !out.ends_with('\n') {
            out.push('\n');
        }
    }

    /// Returns true if it reads an attribute that passes the test.
    #[must_use]
    pub fn reads(&self, test: fn(&Attribute) -> bool) -> bool {
        match self {
            Self::Text(template, _) => template.reads(test),
            Self::Json(template, _) => template.reads(test),
        }
    }
}

/// Returns Istio's default text format.
#[must_use]
pub fn istio_text() -> Template {
    [REQUEST, REASONS, AMOUNTS, NAMES, CONNECTIONS].join(" ").try_into().unwrap_or_default()
}

/// Returns Istio's default JSON format, with further keys for clusters, identities, gateways and the trace.
#[must_use]
pub fn istio_json() -> JsonTemplate {
    let named = OPERATOR_KEYS.split_whitespace().map(|key| (key, key.to_ascii_uppercase()));
    let keys = named.chain(OTHER_KEYS.map(|(key, operator)| (key, operator.to_owned())));
    let keys = keys.map(|(key, operator)| (key.to_owned(), format!("%{operator}%").into()));
    keys.collect::<serde_json::Map<_, _>>().try_into().unwrap_or_default()
}
