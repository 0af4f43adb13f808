//! Pure: decides whether a namespace may move or go back, which labels it gets, and which workloads restart.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use isthmus_access::ambient::membership::{Decider, Membership};
use isthmus_args::MigrateMoveArgs;
use isthmus_check::scope::Injector;
use isthmus_inject::names::{DATAPLANE_MODE, INJECT, ISTIO_DATAPLANE_MODE};
use isthmus_install::rollout::ready_pods;
use isthmus_output::list::join_some;
use serde_json::{Value, json};

use super::{
    istio::{NODE_ACCOUNT, TRUSTED_NODE_ACCOUNTS},
    mesh::Mesh,
    objects::{kind_of, label, name_of},
    record::{Direction, Labels, ORIGIN, Record, Restart, Target, to_annotation},
    restart::{self, Snapshot},
    side::Side,
    text::yaml,
    workload::{Mode, Workload, asks_for_istio, is_labelled},
};

/// The way from Istio to this mesh.
#[derive(Debug)]
pub struct Forward {
    pub target: Target,
    pub labels: Labels,
    /// The workloads to restart, in their order.
    pub queue: Vec<String>,
    /// The restart during which an earlier run ended.
    pub interrupted: Option<Restart>,
    pub back: Back,
}

/// The way back. Its workloads are chosen when it begins.
#[derive(Debug)]
pub struct Back {
    /// The labels from before the move.
    pub labels: Labels,
    /// The workloads that this mesh serves with these labels too, because they have a label of their own.
    pub staying: BTreeSet<String>,
}

/// Plans `isthmus migrate move`.
///
/// # Errors
/// Fails with the remedy if the namespace cannot move as asked.
pub fn forward(mesh: &Mesh<'_>, args: &MigrateMoveArgs) -> Result<Forward> {
    let name = args.namespace.as_str();
    let snapshot = Snapshot::new(mesh.objects, name)?;
    let namespace = snapshot.namespace;
    check_coexistence(mesh)?;
    ensure!(
        !mesh.istio.has_ambient_mode() || mesh.injection.istio.as_ref().is_some_and(|istio| istio.ambient),
        "Istio has ambient mode, whose pods would call moved pods in plaintext; set istio.ambient=true with the command \
         that `isthmus migrate check` prints"
    );
    let record = Record::of(namespace)?;
    let labelled = Target::of(namespace);
    let target = match labelled {
        Some(target) => target,
        None if record.as_ref().is_some_and(|record| record.direction == Direction::Back) => {
            bail!("{name} is on its way back to Istio; complete that with `isthmus migrate back {name}`")
        }
        None => choose_target(mesh, name, args.ambient)?,
    };
    ensure!(
        !args.ambient || target == Target::Ambient,
        "{name} is moving to sidecars; omit --ambient, or run `isthmus migrate back {name}` first"
    );
    if target == Target::Ambient {
        check_ambient_mode(mesh)?;
    }
    check_gateways(&snapshot, target, args.gateways)?;
    let origin = match Labels::saved(namespace)? {
        Some(origin) => origin,
        None if labelled.is_some() => bail!(without_origin(name)),
        None => Labels::of(namespace),
    };
    // If the labels were lost meanwhile, the pods of that restart may be Istio's, and need another one.
    let is_resumed = |record: &Record| record.direction == Direction::Forward && labelled.is_some();
    let interrupted = record.filter(is_resumed).and_then(|record| record.restart);
    let mut queue = chosen_workloads(&snapshot, args.workload.as_deref())?;
    if let Some(restart) = &interrupted {
        queue.retain(|key| *key != restart.workload);
        queue.insert(0, restart.workload.clone());
    }
    let labels = target.labels(Labels::of(namespace));
    Ok(Forward { target, labels, queue, interrupted, back: way_back(mesh, &snapshot, origin) })
}

/// Plans `isthmus migrate back`.
///
/// # Errors
/// Fails if the former labels are not known, or if Istio cannot take the pods.
pub fn back(mesh: &Mesh<'_>, name: &str) -> Result<Back> {
    let snapshot = Snapshot::new(mesh.objects, name)?;
    let namespace = snapshot.namespace;
    check_coexistence(mesh)?;
    if let Some(istiod) = mesh.istio.istiod.filter(|istiod| ready_pods(istiod) == 0) {
        bail!("{} has no ready pod, so new pods would get no sidecar from Istio; start it first", name_of(istiod));
    }
    let origin = match Labels::saved(namespace)? {
        Some(origin) => origin,
        None if Target::of(namespace).is_some() => bail!(without_origin(name)),
        // A GitOps controller has restored the labels and removed the annotation, and only the restarts remain.
        None => Labels::of(namespace),
    };
    Ok(way_back(mesh, &snapshot, origin))
}

fn without_origin(name: &str) -> String {
    format!(
        "{name} has the labels of Isthmus, but no annotation {ORIGIN} with its former labels, so there is no way back; if \
         Istio served it, add one such as {ORIGIN}='{{\"istio-injection\":\"enabled\"}}'"
    )
}

fn check_coexistence(mesh: &Mesh<'_>) -> Result<()> {
    let cluster = mesh.objects.cluster_name();
    ensure!(mesh.is_installed, "Isthmus is not installed in {cluster}; `isthmus migrate check` prints the command");
    ensure!(
        mesh.injection.istio.is_some(),
        "istio.coexist is off in {cluster}, so pods of the two meshes could not call each other with mutual TLS; set \
         istio.coexist=true with the command that `isthmus migrate check` prints"
    );
    Ok(())
}

fn check_ambient_mode(mesh: &Mesh<'_>) -> Result<()> {
    ensure!(mesh.has_ambient_mode(), "ambient mode is off; run `isthmus upgrade --set ambient.enabled=true`");
    if let Some(accounts) = mesh.istio.needed_node_accounts() {
        bail!(
            "istiod would give ambient pods no certificate, because it does not trust {NODE_ACCOUNT}; set its variable \
             {TRUSTED_NODE_ACCOUNTS}={accounts}"
        );
    }
    if let Some(reason) = mesh.istio.why_nodes_are_unseen() {
        bail!(reason);
    }
    Ok(())
}

/// After the labels have changed, any new pod of an injected gateway runs this mesh's proxy, whoever restarts it.
fn check_gateways(snapshot: &Snapshot<'_>, target: Target, is_allowed: bool) -> Result<()> {
    let name = name_of(snapshot.namespace);
    for gateway in snapshot.workloads.iter().filter(|it| it.mode == Some(Mode::Gateway) && it.is_injected_gateway()) {
        let key = gateway.key();
        ensure!(
            label(gateway.template, "topology.istio.io/network").is_none(),
            "{name} has Istio's east-west gateway {key}, which its other clusters need until they have moved; leave the \
             namespace with Istio"
        );
        ensure!(
            is_allowed,
            "{name} has Istio's gateway {key}, whose new pods would run the proxy of Isthmus; leave the namespace with \
             Istio and use ingress.enabled, or add --gateways to move the gateway too"
        );
        ensure!(
            target != Target::Ambient,
            "the gateway {key} needs injection, which --ambient turns off; omit --ambient"
        );
    }
    Ok(())
}

/// Returns labels with which this mesh serves exactly the workloads that Istio serves.
fn choose_target(mesh: &Mesh<'_>, name: &str, is_ambient: bool) -> Result<Target> {
    let unknown = || format!("Istio serves no workload in {name}; `isthmus migrate status` lists its namespaces");
    let namespace = mesh.namespaces.get(name).with_context(unknown)?;
    let stays = |it: &Workload<'_>| it.mode.is_none() || it.mode == Some(Mode::Gateway) && !it.is_injected_gateway();
    ensure!(
        asks_for_istio(namespace.object) || !namespace.workloads.iter().all(stays),
        "{name} has only gateways whose manifests have Istio's proxy, so no label moves them; replace them with \
         `isthmus upgrade --set ingress.enabled=true`"
    );
    let is_whole = is_labelled(namespace.object) && mesh.istio.injects_by_default()
        || namespace.has(Mode::Ambient)
        || label(namespace.object, ISTIO_DATAPLANE_MODE) == Some("ambient");
    let candidates: &[Target] = match (is_ambient, is_whole) {
        (true, _) => {
            check_ambient_mode(mesh)?;
            &[Target::Ambient]
        }
        (false, true) => &[Target::Sidecars],
        // Pods that choose by an annotation need the label on the namespace.
        (false, false) => &[Target::LabelledSidecars, Target::Sidecars],
    };
    let membership = Members::new(mesh);
    let mut reason = String::new();
    for &target in candidates {
        match mismatch(&membership, namespace.object, &namespace.workloads, target) {
            Some(found) => reason = found,
            None => return Ok(target),
        }
    }
    bail!("{name} cannot move yet: {reason}")
}

/// Returns the workloads that would lose their mesh with the labels of a target, or that would get one unasked.
fn mismatch(members: &Members<'_>, namespace: &Value, workloads: &[Workload<'_>], target: Target) -> Option<String> {
    let after = target.labels(Labels::of(namespace)).applied_to(namespace);
    let mut gained = vec![];
    let mut lost = vec![];
    for workload in workloads {
        // A bare pod has Istio's containers already, and no injector sees it again.
        let is_bare = kind_of(workload.object) == "Pod";
        let is_member = members.has(&after, workload);
        match workload.mode {
            None if is_bare && target != Target::Ambient => {}
            // It has moved in a run whose labels were undone.
            None if workload.pods.iter().any(|pod| Side::of(pod, namespace) == Some(Side::Isthmus)) => {}
            None if is_member && !members.has(namespace, workload) => gained.push(workload.key()),
            Some(Mode::Sidecar | Mode::Ambient) if !is_member && !is_bare => lost.push(workload.key()),
            _ => {}
        }
    }
    if !lost.is_empty() {
        return Some(format!(
            "new pods of {} would be in neither mesh; remove the labels and annotations that keep them out of Isthmus, \
             and check injection.excludedNamespaces",
            join_some(&lost)
        ));
    }
    let opt_out = if target == Target::Ambient { format!("{DATAPLANE_MODE}=none") } else { format!("{INJECT}=false") };
    (!gained.is_empty()).then(|| {
        format!(
            "Istio leaves out {}, which would join Isthmus; give these pod templates the label {opt_out}",
            join_some(&gained)
        )
    })
}

/// Decides as this mesh's webhooks and its control plane do.
struct Members<'a> {
    injector: Injector,
    decider: Decider<'a>,
}

impl<'a> Members<'a> {
    fn new(mesh: &'a Mesh<'_>) -> Self {
        let webhooks = mesh.objects.find("MutatingWebhookConfiguration", "", "isthmus-injection").cloned();
        Self { injector: Injector { values: mesh.injection.clone(), webhooks }, decider: Decider::new(&mesh.injection) }
    }

    /// Returns true if this mesh serves the new pods of a workload in a namespace with these labels.
    fn has(&self, namespace: &Value, workload: &Workload<'_>) -> bool {
        self.injector.selects(namespace, workload.template)
            || self.decider.membership(namespace, workload.template) == Membership::Ambient
    }
}

fn way_back(mesh: &Mesh<'_>, snapshot: &Snapshot<'_>, labels: Labels) -> Back {
    let members = Members::new(mesh);
    let before = labels.applied_to(snapshot.namespace);
    let staying = snapshot.workloads.iter().filter(|it| kind_of(it.object) != "Pod" && members.has(&before, it));
    Back { staying: staying.map(Workload::key).collect(), labels }
}

/// Returns the workloads that have Istio's pods and can be restarted. `chosen` is `NAME` or `KIND/NAME`.
fn chosen_workloads(snapshot: &Snapshot<'_>, chosen: Option<&str>) -> Result<Vec<String>> {
    let mut waiting = snapshot.workloads_on(Side::Istio);
    if let Some(chosen) = chosen {
        let is_chosen = |workload: &Workload<'_>| match chosen.split_once('/') {
            Some((kind, name)) => {
                kind_of(workload.object).eq_ignore_ascii_case(kind) && name_of(workload.object) == name
            }
            None => name_of(workload.object) == chosen,
        };
        if !snapshot.workloads.iter().any(is_chosen) {
            let names: Vec<_> = snapshot.workloads.iter().map(|workload| name_of(workload.object)).collect();
            let known = if names.is_empty() { "none".into() } else { join_some(&names) };
            bail!("{} has no workload {chosen}; it has {known}", name_of(snapshot.namespace));
        }
        waiting.retain(|workload| is_chosen(workload));
        let has_moved = snapshot.workloads_on(Side::Isthmus).into_iter().any(is_chosen);
        ensure!(has_moved || !waiting.is_empty(), "{chosen} has no pod that Istio serves; choose another workload");
        if let Some(obstacle) = waiting.iter().find_map(|workload| restart::obstacle(workload)) {
            bail!("{chosen} cannot be restarted: {obstacle}");
        }
    }
    Ok(waiting.into_iter().filter(|workload| restart::obstacle(workload).is_none()).map(Workload::key).collect())
}

/// Returns the patch of a namespace for Kustomize or `kubectl patch --patch-file`. `null` removes a key.
pub fn printed_patch(namespace: &Value, labels: &Labels, origin: Option<&Labels>) -> String {
    // The patch names every label that differs between the two meshes, so it is the same before and after it is applied.
    let other = Labels::saved(namespace).ok().flatten().filter(|_| origin.is_some());
    let mut changes = labels.changes_from(&Labels::of(namespace));
    changes.extend(other.iter().flat_map(|other| labels.changes_from(other)));
    let metadata =
        json!({ "name": name_of(namespace), "labels": changes, "annotations": { ORIGIN: to_annotation(origin) } });
    yaml(&json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata }))
}
