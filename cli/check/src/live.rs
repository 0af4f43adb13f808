//! `isthmus check --live`: starts pods, and judges what happens to them. The other checks read settings, so they find only
//! the obstacles of known platforms.
//!
//! Each pod has a Service and calls that of the next pod. The pods report in their logs, so no report depends on the
//! network that is being tested.
//!
//! | module | content |
//! | --- | --- |
//! | `plan` | pure: the nodes, the pods and their manifests |
//! | `program` | what runs in a pod |
//! | `report` | what a pod writes into its log |
//! | `judge` | pure: the findings |

mod judge;
mod plan;
pub mod program;
mod report;
#[cfg(test)]
mod tests;

use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow};
use futures_util::future::{join_all, try_join_all};
use isthmus_access::target::MeshTarget;
use isthmus_args::CheckArgs;
use isthmus_install::cluster::KubernetesCluster;
use isthmus_kubernetes::kubectl::{
    dynamic::{DynamicClient, ObjectError},
    reference::{ObjectKind, Reference},
};
use isthmus_output::stderr;
use tokio::time::{Instant, sleep};

use self::{
    judge::Observation,
    plan::{CONTAINER, LABEL, Plan, TestPod},
};
use crate::{
    collect::Facts,
    finding::{Finding, Severity},
    objects::{name_of, namespace_of},
    waiting_sidecars,
};

const SUBJECT: &str = "Test pods";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time for endpoints and names to spread once all pods have started. A failure counts only if it outlasts this time.
const SETTLE_TIME: Duration = Duration::from_secs(20);

/// Runs the test pods, and deletes them.
///
/// # Errors
/// If the options name a namespace or a node that does not exist, or after Ctrl-C.
pub async fn findings(target: &MeshTarget, facts: &Facts, args: &CheckArgs) -> Result<Vec<Finding>> {
    let Some(installed) = &facts.installed else {
        let finding = Finding::error(SUBJECT, "none was started, because no installation of the mesh was found");
        return Ok(vec![finding.remedy("install the mesh first, or leave out --live")]);
    };
    let environment = &facts.environment;
    let namespace = environment.namespaces.iter().find(|it| name_of(it) == args.namespace);
    let namespace = namespace
        .with_context(|| format!("the namespace {} was not found; choose another with --namespace", args.namespace))?;
    let nodes = plan::choose_nodes(facts.prerequisites.nodes.as_deref().unwrap_or_default(), &args.nodes)?;
    // Checks that run at the same time need different names.
    let run = format!("{:05x}", SystemTime::UNIX_EPOCH.elapsed()?.subsec_micros());
    let limit_ranges = environment.admission.limit_ranges.iter().flatten();
    let plan = Plan {
        namespace: &args.namespace,
        values: &environment.injector.values,
        limit_ranges: limit_ranges.filter(|it| namespace_of(it) == args.namespace).collect(),
        start_timeout: args.timeout,
        expects_zone: installed.clusterset.is_zone_wanted(),
        pods: plan::pods(&run, &environment.injector, namespace, &nodes)?,
    };
    let objects = KubernetesCluster::connect(target).await?.objects;
    stderr::write_line(format!(
        "starting {} test pods in namespace {}, on {}",
        plan.pods.len(),
        plan.namespace,
        nodes.join(", ")
    ));
    let mut created = vec![];
    let result = tokio::select! {
        result = test(&objects, &plan, &mut created) => Ok(result),
        Ok(()) = tokio::signal::ctrl_c() => Err(anyhow!("interrupted")),
    };
    let leftovers = delete(&objects, &created, plan.namespace).await;
    let mut findings = result?.unwrap_or_else(|error| {
        let message = format!("{} cannot be {}: {}", error.subject, error.operation, error.message);
        let remedy = "choose a --namespace that admits pods of the mesh, and in which you may create pods and Services and read logs";
        vec![Finding::error(SUBJECT, message).remedy(remedy)]
    });
    findings.extend(leftovers);
    Ok(findings)
}

async fn test(
    objects: &DynamicClient,
    plan: &Plan<'_>,
    created: &mut Vec<Reference>,
) -> Result<Vec<Finding>, ObjectError> {
    for (reference, manifest) in plan.objects() {
        // An interrupted request may still create its object.
        created.push(reference.clone());
        if let Err(error) = objects.create(&reference, &manifest, false).await {
            // An object that the API server has refused does not exist, or belongs to somebody else.
            created.pop_if(|_| matches!(error.code, Some(400..500)));
            return Err(error);
        }
    }
    let started_at = Instant::now();
    let mut settling_since = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let observations = try_join_all(plan.pods.iter().map(|pod| observe(objects, plan, pod))).await?;
        let findings = judge::findings(&observations, &[], plan.expects_zone);
        if findings.iter().all(|finding| finding.severity < Severity::Warning) {
            return Ok(findings);
        }
        let have_started = observations.iter().all(Observation::has_started);
        settling_since = have_started.then(|| settling_since.unwrap_or_else(Instant::now));
        if settling_since.map_or(started_at.elapsed() > plan.start_timeout, |at| at.elapsed() > SETTLE_TIME) {
            // Without the Events, a finding still has the status of its pod.
            let events = objects.list(&ObjectKind::new("v1", "Event"), Some(plan.namespace), "").await;
            return Ok(judge::findings(&observations, &events.unwrap_or_default(), plan.expects_zone));
        }
    }
}

async fn observe<'a>(
    objects: &DynamicClient,
    plan: &Plan<'_>,
    pod: &'a TestPod,
) -> Result<Observation<'a>, ObjectError> {
    let reference = plan.reference("Pod", pod);
    let object = objects.find(&reference).await?.unwrap_or_default();
    let sidecar_failure = waiting_sidecars::reason_of(objects, &object).await;
    let mut observation = Observation { pod, object, report: None, sidecar_failure };
    if observation.is_ready() {
        observation.report = serde_json::from_str(&objects.log(&reference, CONTAINER, 1, false).await?).ok();
    }
    Ok(observation)
}

async fn delete(objects: &DynamicClient, created: &[Reference], namespace: &str) -> Option<Finding> {
    let results = join_all(created.iter().map(|reference| objects.delete(reference, false))).await;
    let error = results.into_iter().find_map(Result::err)?;
    let finding = Finding::warning(SUBJECT, format!("{} was not deleted: {}", error.subject, error.message));
    Some(finding.remedy(format!("run `kubectl -n {namespace} delete pods,services -l {LABEL}`")))
}
