//! `isthmus node retire`: ends the old generations of a node. It succeeds only if no old release is left there.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use isthmus_access::{
    ambient::generation::{self, name_of},
    json::text_at,
    node_agents::DAEMON_SET,
    pods::{has_ended, is_deleted},
    target::AdminPort,
};
use isthmus_client::admin::{self, ErrorResponse};
use isthmus_kubernetes::{
    Client,
    kubectl::{dynamic::DynamicClient, reference::Reference},
};
use isthmus_mesh::{name::SYSTEM_NAMESPACE, ports};
use isthmus_output::stdout;
use serde_json::Value;
use tokio::time::{Instant, sleep};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for the containers to exit, and for the kubelet to report that.
const END_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Ends the generations of a node that are being deleted, and waits until they are gone.
pub(super) async fn run(client: &Client, node: &str) -> Result<()> {
    let objects = DynamicClient::new(client.clone(), "isthmus");
    let pods = generation::list(&objects).await?;
    let generations = generation::by_node(&pods).remove(node).with_context(|| {
        format!("no pod of {DAEMON_SET} is on a node {node}; `isthmus node status` lists the nodes that have one")
    })?;
    let (old, staying): (Vec<&Value>, Vec<&Value>) = generations.into_iter().partition(|pod| is_deleted(pod));
    let mut failures = vec![];
    for pod in &old {
        match end(client, &objects, pod).await {
            Ok(()) => stdout::write_line(format!("ended {} on {node}", name_of(pod))),
            Err(error) => failures.push(format!("{} was not ended: {error:#}", name_of(pod))),
        }
    }
    let daemon_set = objects.find(&Reference::namespaced("apps/v1", "DaemonSet", SYSTEM_NAMESPACE, DAEMON_SET)).await?;
    failures.extend(unfinished_rollout(&staying, daemon_set.as_ref()));
    if !failures.is_empty() {
        bail!("{}; see `isthmus node status {node}`", failures.join("; "));
    }
    if old.is_empty() {
        stdout::write_line(format!("{node} has no old generation"));
    }
    Ok(())
}

async fn end(client: &Client, objects: &DynamicClient, pod: &Value) -> Result<()> {
    let port = AdminPort::forward(client, pod, ports::ADMIN).await?;
    let unanswered = match admin::post_json(port.address, "/retire", &Value::Null, REQUEST_TIMEOUT).await {
        Ok(_) => None,
        Err(error) if error.is::<ErrorResponse>() => return Err(error.context("its agent refuses")),
        // The agent exits on this request, or has ended by itself, so a missing response decides nothing.
        Err(error) => Some(error),
    };
    let deadline = Instant::now() + END_TIMEOUT;
    let reference = Reference::namespaced("v1", "Pod", SYSTEM_NAMESPACE, name_of(pod));
    while objects.find(&reference).await?.is_some_and(|pod| !has_ended(&pod)) {
        if Instant::now() > deadline {
            return Err(match unanswered {
                Some(error) => error.context("its agent does not answer"),
                None => anyhow::anyhow!("its agent has agreed, but its pod still runs after {END_TIMEOUT:?}"),
            });
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Says why a node still runs an old release, although none of these generations is being deleted.
fn unfinished_rollout(staying: &[&Value], daemon_set: Option<&Value>) -> Option<String> {
    let wanted = daemon_set.map(|daemon_set| text_at(daemon_set, "/spec/template/spec/containers/0/image"));
    match staying {
        [current, .., previous] => Some(format!(
            "{} keeps serving until {} is ready and the DaemonSet deletes the older pod",
            name_of(previous),
            name_of(current)
        )),
        [only] => {
            let image = text_at(only, "/spec/containers/0/image");
            let wanted = wanted.filter(|wanted| *wanted != image)?;
            Some(format!("{} runs {image}, because the rollout of {wanted} has not reached its node", name_of(only)))
        }
        [] => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use isthmus_access::ambient::generation::fixtures::generation;

    #[test]
    fn a_node_that_the_rollout_has_not_passed_does_not_count_as_retired() {
        let wanting =
            |image: &str| json!({ "spec": { "template": { "spec": { "containers": [{ "image": image }] } } } });
        let new = generation("new", "n1");
        let old = generation("old", "n1");
        assert_eq!(unfinished_rollout(&[&new], Some(&wanting("i:2"))), None);
        assert!(unfinished_rollout(&[&old], Some(&wanting("i:3"))).unwrap().contains("rollout of i:3 has not reached"));
        assert!(unfinished_rollout(&[&new, &old], None).unwrap().starts_with("old keeps serving until new is ready"));
    }
}
