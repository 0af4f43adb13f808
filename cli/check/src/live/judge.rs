//! Pure: turns what has happened to the test pods into one finding for each, which names its most fundamental failure.

use isthmus_access::json::has_condition;
use isthmus_kubernetes::coredns::ZONE;
use k8s_openapi::api::core::v1::Event;
use serde_json::Value;

use super::{
    plan::{Mode, TestPod},
    report::{Call, Outcome, Report},
};
use crate::{
    finding::{Finding, shorten},
    objects::{container_statuses, read_all, status_of, termination, text},
    waiting_sidecars,
};

const SOCKET_REMEDY: &str = "turn off load balancing in the sockets of pods: set socketLB.hostNamespaceOnly=true in \
                             Cilium, or bpfConnectTimeLoadBalancing=Disabled in Calico's FelixConfiguration";

/// What is known about a test pod.
#[derive(Debug)]
pub struct Observation<'a> {
    pub pod: &'a TestPod,
    /// The pod as the API server has it, or null.
    pub object: Value,
    /// The last report, if the pod is ready.
    pub report: Option<Report>,
    /// What its sidecar says while it cannot reach control.
    pub sidecar_failure: Option<String>,
}

impl Observation<'_> {
    pub fn is_ready(&self) -> bool {
        has_condition(&self.object, "Ready")
    }

    /// Returns true if it waits for no node and no image any more, so that a long timeout would not help.
    pub fn has_started(&self) -> bool {
        self.is_ready() || self.sidecar_failure.is_some()
    }
}

/// `events` are those of the namespace. `expects_zone` is true if pods outside the mesh are meant to resolve imports.
pub fn findings(observations: &[Observation<'_>], events: &[Value], expects_zone: bool) -> Vec<Finding> {
    let judge = |observation: &Observation<'_>| {
        let pod = observation.pod;
        let subject = format!("Test pod ({})", describe(pod));
        if let Some(failure) = &observation.sidecar_failure {
            return Finding::error(subject, format!("its sidecar {failure}")).remedy(waiting_sidecars::REMEDY);
        }
        let Some(report) = &observation.report else {
            return Finding::error(subject, format!("it did not start: {}", shorten(&obstacle(observation, events))))
                .remedy("correct that cause and the findings above, or allow more time with --timeout");
        };
        let calls = match &report.calls {
            Ok(calls) => calls,
            Err(error) => {
                return Finding::error(subject, format!("the name of a Service does not resolve: {}", shorten(error)))
                    .remedy("check the cluster's DNS, and that NetworkPolicies let the namespace reach it");
            }
        };
        if pod.mode == Mode::Outside {
            return outside_finding(subject, report, expects_zone);
        }
        let callee = observations.iter().find(|other| other.pod.name == pod.callee && other.is_ready());
        meshed_finding(subject, report, calls, callee.map(|callee| callee.pod))
    };
    observations.iter().map(judge).collect()
}

fn describe(pod: &TestPod) -> String {
    let mode = match pod.mode {
        Mode::Sidecar => "sidecar",
        Mode::Ambient => "ambient",
        Mode::Outside => "no mesh",
    };
    format!("{mode}, {}", pod.node)
}

/// Returns why a pod has no report.
fn obstacle(observation: &Observation<'_>, events: &[Value]) -> String {
    let object = &observation.object;
    if object.is_null() {
        return "something has deleted it".into();
    }
    let containers = container_statuses(object);
    let failure = containers.iter().find_map(|container| {
        let ended = termination(&container.state).filter(|ended| ended.exit_code != 0)?;
        let message = match text(&ended.message) {
            usage if usage.contains("'check-pod'") => "the mesh's image is too old for --live; upgrade the mesh",
            message => message,
        };
        Some(format!("its container {} ended with status {}: {message}", container.name, ended.exit_code))
    });
    let mut warnings: Vec<Event> = read_all(events);
    warnings
        .retain(|event| text(&event.type_) == "Warning" && text(&event.involved_object.name) == observation.pod.name);
    // Later warnings, such as a back-off, tend to follow from the first.
    let warning = warnings.iter().min_by_key(|event| &event.metadata.creation_timestamp);
    let warning = warning.map(|event| format!("{}: {}", text(&event.reason), text(&event.message)));
    let unready = containers.iter().find(|container| !container.ready);
    let unready = unready.map(|container| format!("its container {} is not ready", container.name));
    failure
        .or(warning)
        .or(unready)
        .unwrap_or_else(|| format!("it is {}, and has reported nothing", text(&status_of(object).phase)))
}

fn outside_finding(subject: String, report: &Report, expects_zone: bool) -> Finding {
    match &report.zone {
        Ok(()) => Finding::ok(subject, format!("it resolves Services and {ZONE}")),
        Err(_) if !expects_zone => Finding::ok(subject, format!("it resolves Services; {ZONE} is not set up for it")),
        Err(error) => Finding::warning(subject, format!("it does not resolve {ZONE}: {}", shorten(error))).remedy(
            "a change of CoreDNS can take two minutes; a DNS cache on the node must forward the zone to Service isthmus-dns too",
        ),
    }
}

/// `callee` is `None` if that pod is not ready, which is a finding of its own.
fn meshed_finding(subject: String, report: &Report, calls: &[Call], callee: Option<&TestPod>) -> Finding {
    let failed_call = callee.and_then(|callee| {
        calls.iter().filter_map(|call| call_finding(&subject, call, callee)).max_by_key(|finding| finding.severity)
    });
    // A load balancer in the socket takes DNS queries away from the proxy too.
    let is_translated = calls.iter().any(|call| call.outcome == Outcome::Translated);
    if let Err(error) = &report.zone
        && !is_translated
    {
        return Finding::error(subject, format!("its proxy does not answer for {ZONE}: {}", shorten(error)))
            .remedy(format!("let the mesh capture DNS, and {SOCKET_REMEDY}"));
    }
    let Some(callee) = callee else {
        return Finding::note(subject, "it has started, but the pod that it calls has not");
    };
    let families = if calls.len() > 1 { " over IPv4 and IPv6" } else { "" };
    let message =
        format!("capture, DNS and probes work, and it calls a pod ({}) with mutual TLS{families}", describe(callee));
    failed_call.unwrap_or_else(|| Finding::ok(subject, message))
}

fn call_finding(subject: &str, call: &Call, callee: &TestPod) -> Option<Finding> {
    let message = |result: &str| format!("its call to a pod ({}) at {} {result}", describe(callee), call.address);
    Some(match &call.outcome {
        Outcome::Authenticated => return None,
        Outcome::Translated => {
            let result = "lost the Service's address before the proxy saw it, so calls get no routes and no failover";
            Finding::error(subject, message(result)).remedy(SOCKET_REMEDY)
        }
        Outcome::Anonymous => Finding::error(subject, message("arrived without mutual TLS")).remedy(
            "unless a policy turns mutual TLS off, traffic bypasses capture; check the excluded ports and ranges, and whether \
             the runtime is a sandbox such as gVisor",
        ),
        Outcome::Denied => Finding::warning(subject, message("was denied by a policy, so mutual TLS was not confirmed"))
            .remedy("choose a --namespace whose pods may call each other"),
        Outcome::Failed(error) => Finding::error(subject, message(&format!("failed: {}", shorten(error)))).remedy(
            "NetworkPolicies and the firewalls of the nodes must let the test pods reach each other; \
             --namespace chooses another namespace",
        ),
    })
}
