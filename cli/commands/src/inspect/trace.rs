//! `isthmus trace`: the proxy of a workload sends a request and reports every hop.

use anyhow::{Context, Result, bail, ensure};
use isthmus_access::{
    ambient::locate,
    json::{list_at, text_at},
    target::{AdminPort, MeshTarget, SourcePlace},
};
use isthmus_args::{TraceArgs, WorkloadName, parse_service};
use isthmus_client::admin;
use isthmus_config::explain::ProxyView;
use isthmus_mesh::name::HostScope;
use isthmus_output::{
    stderr,
    table::{self, Column, field},
};
use serde_json::Value;

use super::{proxy_view, url::percent_encode};

/// Runs `isthmus trace`.
///
/// # Errors
/// Fails if no request was sent, or if the request failed after all its attempts.
pub async fn run(target: &MeshTarget, trace: TraceArgs) -> Result<()> {
    let workload = WorkloadName::parse(&trace.from);
    let source = target.trace_source(workload).await?;
    if workload.cluster.is_none() {
        stderr::write_line(format_args!("this is {}@{}", source.workload, source.control.cluster));
    }
    let destination = Destination::parse(&trace.to)?;
    let proxy = match &source.place {
        SourcePlace::Host(address) => AdminPort::at(*address),
        SourcePlace::Pod { client, pod } => locate::proxy_of(client, pod).await?,
    };
    // A sidecar of an earlier release does not name its namespace. Only names without one need it.
    let settings = proxy_view::settings(&proxy).await.unwrap_or_default();
    let view = proxy_view::of_running(&proxy, settings).await;
    let view = view.with_context(|| format!("the proxy of {} does not respond", source.workload))?;
    let (host, port) = destination.resolve(&view, &source.control.cluster)?;
    let path = format!("/trace?host={host}&port={port}&path={}", percent_encode(&destination.path));
    let response = proxy
        .get_json(&path)
        .await
        .with_context(|| format!("the proxy of {} did not trace {host}:{port}", source.workload))?;
    let mut hops = response.get("hops").cloned().unwrap_or(response);
    // The trace is of use without the reasons, so a control plane that is down is no error.
    if list_at(&hops, "").iter().any(is_failed_gateway)
        && let Ok(clusters) = admin::get_json(source.control.admin_address, "/api/clusters").await
    {
        add_path_errors(&mut hops, &clusters);
    }
    table::print(&hops, trace.output, &HOPS)?;
    match failed_hop(&hops) {
        Some(hop) => bail!("the request failed at {}: {}", hop_name(hop), field(hop, "error")),
        None => Ok(()),
    }
}

/// The destination of a trace: `[http://]host[:port][/path]`, or `namespace/service[:port][/path]`.
struct Destination {
    host: String,
    port: Option<u16>,
    path: String,
}

impl Destination {
    fn parse(typed: &str) -> Result<Self> {
        let text = typed.strip_prefix("http://").unwrap_or(typed);
        ensure!(
            !text.starts_with("https://"),
            "a trace is a request in plain HTTP; `isthmus explain` takes https:// too"
        );
        let is_host = text != typed || text.split('/').next().is_some_and(|first| first.contains(['.', ':']));
        let path_start = text.match_indices('/').nth(usize::from(!is_host)).map_or(text.len(), |(index, _)| index);
        let (name, path) = text.split_at(path_start);
        let (name, port) = match name.split_once(':') {
            Some((name, port)) => (name, Some(port.parse().with_context(|| format!("{port:?} is not a port"))?)),
            None => (name, None),
        };
        let host = name.split_once('/').map_or_else(|| name.into(), |(namespace, name)| format!("{name}.{namespace}"));
        Ok(Self { host, port, path: if path.is_empty() { "/".into() } else { path.into() } })
    }

    /// Returns the full host name and the port. A full name stays as it was typed. A short one stands for the
    /// `svc.clusterset.local` name if the service has one.
    fn resolve(&self, view: &ProxyView, cluster: &str) -> Result<(String, u16)> {
        let Some((known, scope)) = view.resolve(&self.host, self.port.unwrap_or(80)) else {
            let short = parse_service(&self.host).ok().filter(|_| !self.host.contains(".svc."));
            let name = short.map_or_else(|| self.host.clone(), |service| service.to_string());
            // With a port, the sidecar itself says why it does not know the name.
            let unknown = || format!("there is no service {name} in {cluster}; `isthmus services` lists the services");
            return Ok((self.host.clone(), self.port.with_context(unknown)?));
        };
        let host = known.host(scope.unwrap_or(HostScope::ClusterSet));
        let port = self.port.or(known.service.ports.first().map(|port| port.port));
        let port = port.with_context(|| format!("{host} has no port"))?;
        Ok((if host.starts_with('*') { self.host.clone() } else { host }, port))
    }
}

/// Returns the name of a hop in standard terms. The API keeps the names of earlier releases.
fn hop_name(hop: &Value) -> String {
    match field(hop, "hop").as_str() {
        "name" => "dns".into(),
        "ladder" => "tiers".into(),
        name => name.into(),
    }
}

fn has_failed(hop: &Value) -> bool {
    hop.get("ok") == Some(&Value::Bool(false))
}

fn is_failed_gateway(hop: &Value) -> bool {
    has_failed(hop) && text_at(hop, "/hop") == "gateway"
}

/// Returns the hop at which the request failed. A response decides, whatever became of the other attempts.
fn failed_hop(hops: &Value) -> Option<&Value> {
    let hops = list_at(hops, "");
    // Without a response, the answer has a response flag in place of a status.
    let is_response = |hop: &&Value| {
        text_at(hop, "/hop") == "answer" && text_at(hop, "/what").starts_with(|first: char| first.is_ascii_digit())
    };
    match hops.iter().find(is_response) {
        Some(response) => Some(response).filter(|response| has_failed(response)),
        None => hops.iter().find(|hop| has_failed(hop)),
    }
}

/// A sidecar knows only that there is no path to a cluster. The rows of control say why.
fn add_path_errors(hops: &mut Value, clusters: &Value) {
    for hop in hops.as_array_mut().into_iter().flatten().filter(|hop| is_failed_gateway(hop)) {
        let row = list_at(clusters, "").iter().find(|row| text_at(row, "/name") == text_at(hop, "/what"));
        // Control of an earlier release has the reason only in the path of each gateway.
        let reason = row.and_then(|row| row.get("path_error").or(row.pointer("/paths/0/why"))?.as_str());
        if let Some(reason) = reason.filter(|reason| !reason.is_empty())
            && let Some(Value::String(error)) = hop.get_mut("error")
        {
            *error = format!("{error}: {reason}");
        }
    }
}

const HOPS: [Column; 6] = [
    ("HOP", hop_name),
    ("WHAT", |row| field(row, "what")),
    ("TIME", |row| table::format_micros(row.get("micros").and_then(Value::as_u64).unwrap_or(0))),
    ("OK", |row| field(row, "ok")),
    ("IDENTITY", |row| field(row, "identity")),
    ("DETAIL", |row| {
        let error = field(row, "error");
        if error == "-" { field(row, "detail") } else { error }
    }),
];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn hop(name: &str, what: &str, error: &str) -> Value {
        json!({ "hop": name, "what": what, "ok": error.is_empty(), "error": error })
    }

    #[test]
    fn the_response_decides_whatever_became_of_other_attempts() {
        let failed_at = |hops: &[&Value]| failed_hop(&json!(hops)).map(hop_name);
        let served = hop("endpoint", "echo-b", "");
        let cancelled = hop("endpoint", "echo-a", "cancelled");
        let ok = hop("answer", "200 OK", "");
        assert_eq!(failed_at(&[&cancelled, &served, &ok]), None);
        assert_eq!(failed_at(&[&served, &ok, &cancelled]), None);
        assert_eq!(failed_at(&[&cancelled, &served, &hop("answer", "500", "an error")]).unwrap(), "answer");
        assert_eq!(failed_at(&[&hop("gateway", "west", "no path"), &hop("answer", "UF", "none")]).unwrap(), "gateway");
        assert_eq!(failed_at(&[&hop("name", "x", "unknown")]).unwrap(), "dns");
    }

    #[test]
    fn a_missing_path_gets_its_reason_from_control_of_this_or_an_earlier_release() {
        let mut hops = json!(["west", "north", "south"].map(|cluster| hop("gateway", cluster, "no path")));
        let clusters = json!([
            { "name": "west", "path_error": "UDP is blocked" },
            { "name": "north", "paths": [{ "why": "10.0.0.1:15443 does not answer" }] },
            { "name": "south", "path_error": "" },
        ]);
        add_path_errors(&mut hops, &clusters);
        let errors: Vec<_> = list_at(&hops, "").iter().map(|hop| text_at(hop, "/error")).collect();
        assert_eq!(errors, ["no path: UDP is blocked", "no path: 10.0.0.1:15443 does not answer", "no path"]);
    }

    #[test]
    fn destination_is_a_service_with_optional_port_and_path() {
        for (text, port, path) in [
            ("details.bookinfo", None, "/"),
            ("bookinfo/details", None, "/"),
            ("http://details.bookinfo:9080", Some(9080), "/"),
            ("details.bookinfo/details/0", None, "/details/0"),
            ("bookinfo/details:1/a?b", Some(1), "/a?b"),
        ] {
            let target = Destination::parse(text).unwrap();
            assert_eq!(target.host, "details.bookinfo", "{text}");
            assert_eq!((target.port, target.path.as_str()), (port, path), "{text}");
        }
        assert_eq!(percent_encode("/a?b=c d"), "/a%3Fb%3Dc%20d");
    }
}
