//! A model of an API server with its controllers and both injectors, in which a rollout takes three readings.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
};

use anyhow::{Result, bail};
use clap::{Args, Command, FromArgMatches};
use isthmus_args::MigrateMoveArgs;
use isthmus_kubernetes::kubectl::reference::Reference;

use super::*;
use crate::{
    api::Api,
    mesh::Mesh,
    mover::{Limits, Mover},
    objects::{kind_of, label, name_of, namespace_of, title},
    plan,
    side::Side,
};

/// Parses the arguments of `isthmus migrate move`.
pub fn move_args(typed: &str) -> MigrateMoveArgs {
    let command = MigrateMoveArgs::augment_args(Command::new("move").no_binary_name(true));
    MigrateMoveArgs::from_arg_matches(&command.get_matches_from(typed.split(' '))).unwrap()
}

/// Returns a line of `istio_requests_total`.
pub fn requests(labels: &str, count: u64) -> String {
    let labels = labels.split(' ').map(|pair| pair.replacen('=', "=\"", 1) + "\"");
    format!("istio_requests_total{{{}}} {count}\n", labels.collect::<Vec<_>>().join(","))
}

pub fn merge_patch(target: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else { return *target = patch.clone() };
    if !target.is_object() {
        *target = json!({});
    }
    for (key, value) in fields {
        match value {
            Value::Null => drop(target.as_object_mut().unwrap().remove(key)),
            _ => merge_patch(&mut target[key], value),
        }
    }
}

type Hook = Box<dyn Fn(&mut Cluster)>;

pub struct Model {
    pub cluster: RefCell<Cluster>,
    /// The metrics of this mesh's pods, by workload. The others report 100 good requests. `None`: they do not answer.
    pub metrics: BTreeMap<&'static str, Option<String>>,
    /// The workloads whose pods do not become ready in this mesh.
    pub crashing: BTreeSet<&'static str>,
    /// If false, this mesh's webhook leaves all pods as they are.
    pub injects: bool,
    /// Runs before each reading, as another controller would.
    pub controller: Option<Hook>,
    /// The number of patches after which the command is killed.
    pub patches_left: Cell<usize>,
    pub lines: RefCell<Vec<String>>,
    /// The name of each workload, whenever its rollout begins.
    pub rollouts: RefCell<Vec<String>>,
    /// The workloads whose metrics were read.
    pub watched: RefCell<BTreeSet<String>>,
}

impl Model {
    /// Returns a cluster with both meshes, in which Istio serves `cart` and `web` in the namespace `shop`.
    pub fn new() -> Self {
        Self::with(json!({ "istio-injection": "enabled" }), &[])
    }

    pub fn with(labels: Value, settings: &[&str]) -> Self {
        let mut cluster = Cluster::new();
        cluster.0.retain(|object| namespace_of(object) != "shop");
        cluster.apply(namespace("shop", labels));
        cluster.install(&Vec::from_iter(settings.iter().chain(&["istio.coexist=true"]).map(ToString::to_string)));
        let model = Self {
            cluster: RefCell::new(cluster),
            metrics: BTreeMap::new(),
            crashing: BTreeSet::new(),
            injects: true,
            controller: None,
            patches_left: Cell::new(usize::MAX),
            lines: RefCell::default(),
            rollouts: RefCell::default(),
            watched: RefCell::default(),
        };
        for name in ["shop/cart", "shop/web"] {
            model.apply(service(name));
            model.deploy(workload("Deployment", name));
        }
        model
    }

    pub fn apply(&self, object: Value) {
        self.cluster.borrow_mut().apply(object);
    }

    /// Adds or replaces a workload, with one ready pod.
    pub fn deploy(&self, mut workload: Value) {
        workload["spec"]["replicas"] = 1.into();
        workload["metadata"]["generation"] = 1.into();
        self.apply(workload);
        self.settle();
        self.rollouts.borrow_mut().clear();
    }

    pub fn settle(&self) {
        (0..4).for_each(|_| self.step());
    }

    fn step(&self) {
        let mut cluster = self.cluster.borrow_mut();
        cluster.0.retain(|object| object["metadata"]["deletionTimestamp"].is_null());
        let namespace = cluster.get("Namespace shop").clone();
        let is_workload =
            |it: &&Value| namespace_of(it) == "shop" && ["Deployment", "StatefulSet"].contains(&kind_of(it));
        for workload in cluster.0.iter().filter(is_workload).cloned().collect::<Vec<_>>() {
            let name = name_of(&workload);
            let generation = &workload["metadata"]["generation"];
            let new_name = format!("{name}-{generation}");
            let is_own = |pod: &&mut Value| kind_of(pod) == "Pod" && label(pod, "app") == Some(name);
            let mut pods: Vec<_> = cluster.0.iter_mut().filter(is_own).collect();
            let Some(new) = pods.iter_mut().find(|pod| name_of(pod) == new_name) else {
                let replicas = pods.len() + 1;
                cluster.apply(owned(self.admit(&namespace, &workload, &new_name), kind_of(&workload), name));
                cluster.get(&title(&workload))["status"] =
                    json!({ "observedGeneration": generation, "replicas": replicas, "updatedReplicas": 1 });
                self.rollouts.borrow_mut().push(name.into());
                continue;
            };
            if self.crashing.contains(name) && Side::of(new, &namespace) == Some(Side::Isthmus) {
                let waiting = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
                new["status"] = json!({ "initContainerStatuses": [{ "name": "isthmus-proxy", "state": waiting }] });
                continue;
            }
            new["status"] = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
            for old in pods.into_iter().filter(|pod| name_of(pod) != new_name) {
                old["metadata"]["deletionTimestamp"] = "now".into();
            }
            cluster.get(&title(&workload))["status"] =
                json!({ "observedGeneration": generation, "replicas": 1, "updatedReplicas": 1, "readyReplicas": 1 });
        }
    }

    fn admit(&self, namespace: &Value, workload: &Value, name: &str) -> Value {
        let mut pod = object("v1", "Pod", &format!("shop/{name}"), workload["spec"]["template"].clone());
        pod["metadata"]["uid"] = name.into();
        let choice = label(&pod, "sidecar.istio.io/inject").map(|choice| choice == "true");
        let is_ours = match label(namespace, "isthmus.dev/inject") {
            Some(value) => choice.unwrap_or(value == "true"),
            None => false,
        };
        let is_istios = match label(namespace, "istio-injection") {
            Some("disabled") => false,
            value => choice.unwrap_or(value.or(label(namespace, "istio.io/rev")).is_some()),
        };
        if is_istios {
            pod["metadata"]["annotations"]["sidecar.istio.io/status"] = "{}".into();
        } else if is_ours && self.injects {
            pod["metadata"]["labels"]["isthmus.dev/injected"] = "0.3.0".into();
        } else if label(namespace, "isthmus.dev/dataplane-mode") == Some("ambient") {
            pod["metadata"]["labels"]["isthmus.dev/dataplane-mode"] = "ambient".into();
        }
        pod
    }

    pub fn objects(&self) -> Objects {
        self.cluster.borrow().objects("east")
    }

    /// Returns the labels and annotations of `shop`.
    pub fn metadata(&self) -> Value {
        let mut metadata = self.cluster.borrow_mut().get("Namespace shop")["metadata"].clone();
        metadata["labels"].as_object_mut().unwrap().remove("kubernetes.io/metadata.name");
        json!({ "labels": metadata["labels"], "annotations": metadata.get("annotations").unwrap_or(&json!({})) })
    }

    /// Returns each pod of `shop` as `app=mesh`.
    pub fn pods(&self) -> String {
        let objects = self.objects();
        let namespace = objects.find("Namespace", "", "shop").unwrap();
        let describe = |pod| {
            let side = Side::of(pod, namespace).map_or("none".into(), |side| side.to_string());
            format!("{}={side}", label(pod, "app").unwrap())
        };
        let mut pods: Vec<_> =
            objects.of_kind("Pod").iter().filter(|it| namespace_of(it) == "shop").map(describe).collect();
        pods.sort();
        pods.join(" ")
    }

    pub fn plan(&self, typed: &str) -> Result<plan::Forward, String> {
        let objects = self.objects();
        plan::forward(&Mesh::new(&objects, &BTreeSet::new()).unwrap(), &move_args(typed)).map_err(|it| it.to_string())
    }

    pub async fn forward(&self, typed: &str) -> Result<(), String> {
        let args = move_args(typed);
        let plan = self.plan(typed)?;
        let objects = self.objects();
        let mesh = Mesh::new(&objects, &BTreeSet::new()).unwrap();
        let limits = Limits { watch: args.watch, max_errors: args.max_errors };
        let mover = Mover { api: self, namespace: "shop", timeout: args.timeout };
        mover.forward(&mesh, &plan, limits).await.map_err(|error| format!("{error:#}"))
    }

    pub async fn back(&self) -> Result<(), String> {
        let objects = self.objects();
        let plan = plan::back(&Mesh::new(&objects, &BTreeSet::new()).unwrap(), "shop").map_err(|it| it.to_string())?;
        let mover = Mover { api: self, namespace: "shop", timeout: move_args("shop").timeout };
        mover.back(&plan, None).await.map_err(|error| format!("{error:#}"))
    }

    pub fn output(&self) -> String {
        self.lines.borrow().join("\n")
    }
}

impl Api for Model {
    async fn read(&self, namespace: &str) -> Result<Objects> {
        if let Some(controller) = &self.controller {
            controller(&mut self.cluster.borrow_mut());
        }
        let is_wanted = |it: &&Value| namespace_of(it) == namespace || title(it) == format!("Namespace {namespace}");
        // The controllers act after the reading, so a command sees the old status after each of its patches.
        let objects = Objects::new(None, self.cluster.borrow().0.iter().filter(is_wanted).cloned().collect());
        self.step();
        Ok(objects)
    }

    async fn patch(&self, object: &Reference, patch: &Value) -> Result<()> {
        let Some(left) = self.patches_left.get().checked_sub(1) else { bail!("killed") };
        self.patches_left.set(left);
        let mut cluster = self.cluster.borrow_mut();
        let target = cluster.get(&object.to_string());
        let spec = target["spec"].clone();
        merge_patch(target, patch);
        if target["spec"] != spec {
            target["metadata"]["generation"] = (target["metadata"]["generation"].as_u64().unwrap() + 1).into();
        }
        Ok(())
    }

    async fn delete(&self, object: &Reference) -> Result<()> {
        self.report("deleted", &object.to_string());
        self.cluster.borrow_mut().0.retain(|other| title(other) != object.to_string());
        Ok(())
    }

    async fn metrics(&self, pod: &Value) -> Result<String> {
        let app = label(pod, "app").unwrap();
        self.watched.borrow_mut().insert(app.into());
        match self.metrics.get(app) {
            Some(Some(metrics)) => Ok(metrics.clone()),
            Some(None) => bail!("connection closed"),
            None => Ok(requests("reporter=destination response_code=200", 100)),
        }
    }

    fn report(&self, outcome: &str, text: &str) {
        self.lines.borrow_mut().push(format!("{outcome} {text}"));
    }
}
