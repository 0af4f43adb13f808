//! Measures what one change costs control with an API server as its source:
//! `cargo run --release -p isthmus-benches --example api_server -- target/release/isthmus KUBECONFIG --services 5000`.
//!
//! The cluster needs no nodes. It is refused if it has a namespace of anybody else. It gets the mesh's CRDs and exported Services with
//! one pod each, which stay for the next run; so run small numbers first. `kubectl` must be installed.
//!
//! Stop the controller manager first. The API server refuses its Endpoints for pods without a node, and it retries them forever.

mod support;

use std::{
    io::Write as _,
    path::PathBuf,
    process::{Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use isthmus_benches::{
    http::{self, Target},
    process::Process,
};
use isthmus_mesh::ports;
use serde_json::{Value, json};

use self::support::Mesh;

/// Changes whose CPU time is averaged.
const CHANGES: u32 = 40;
/// Time after a change until control is asked whether it has compiled it.
const PAUSE: Duration = Duration::from_millis(200);
/// The most times that it is asked for one change.
const MAX_PAUSES: u32 = 150;
/// Time over which the CPU time without changes is measured.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// Control has written all statuses once it uses fewer cores than this.
const IDLE_CORES: f64 = 0.01;
/// The most times that this is checked.
const MAX_IDLE_CHECKS: u32 = 100;
/// Time between two counts of the ServiceImports. Each count is a long list for the API server.
const IMPORT_CHECK_INTERVAL: Duration = Duration::from_secs(20);
/// The most counts.
const MAX_IMPORT_CHECKS: u32 = 90;
/// The label of the objects that this program creates.
const OWN_LABEL: &str = "isthmus-benchmark";

#[derive(Parser)]
struct Arguments {
    /// The program `isthmus`.
    binary: PathBuf,
    /// The kubeconfig of an administrator.
    kubeconfig: PathBuf,
    /// The services of the cluster.
    #[arg(long, default_value_t = 100)]
    services: u32,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    arguments.refuse_cluster_in_use()?;
    arguments.create_objects()?;
    arguments.kubectl("-n isthmus-system delete secret --all", &[])?;
    let directory = tempfile::tempdir()?;
    let mesh = Mesh::prepare(directory.path().to_owned(), arguments.binary.clone(), 0)?;
    // There is no federation member. With this file control knows that there are no other clusters.
    let state = mesh.state.process_dir(&"bench".parse()?, "control");
    let heard = json!({"version": 1, "body": {"revision": 0, "history": "", "members": [], "statements": []}});
    std::fs::write(state.join("heard.json"), heard.to_string())?;
    let mut control = mesh.start("control", |config| {
        if let Some(config) = config.as_object_mut() {
            config.remove("config_dir");
            config.insert("federation_key".into(), json!(state.join("key.der")));
            config.insert("kubernetes".into(), json!({"kubeconfig": arguments.kubeconfig}));
        }
    })?;
    let admin = Target { address: mesh.address_of("control", ports::ADMIN), host: "localhost".into() };
    arguments.wait_for_imports(&mut control)?;
    let count = arguments.services;
    let cpu = cpu_of_change(&mut control, &admin, |number| {
        // The last edit restores port 80. Otherwise the next run would add it a second time.
        let port = 80 + CHANGES - 1 - number;
        let patch = json!([{"op": "replace", "path": "/spec/ports/0/port", "value": port}]);
        arguments.kubectl(&format!("-n bench patch service s1 --type json -p {patch}"), &[])
    })?;
    println!("| one Service edited among {count} | {cpu:.1?} of CPU |");
    let cpu = cpu_of_change(&mut control, &admin, |number| {
        let status = json!({"status": {"conditions": [ready(number % 2 == 1)]}});
        arguments.kubectl(&format!("-n bench patch pod s1 --subresource status -p {status}"), &[])
    })?;
    println!("| the readiness of one pod among {count} changes | {cpu:.1?} of CPU |");
    Ok(())
}

impl Arguments {
    fn kubectl(&self, arguments: &str, objects: &[Value]) -> Result<String> {
        let mut command = Command::new("kubectl");
        command.arg("--kubeconfig").arg(&self.kubeconfig).args(arguments.split(' '));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("cannot run kubectl")?;
        let mut input = child.stdin.take().context("kubectl has no input")?;
        // It prints while it reads, so another thread writes.
        let output = std::thread::scope(|scope| {
            scope.spawn(move || objects.iter().try_for_each(|object| writeln!(input, "{object}")));
            child.wait_with_output()
        })?;
        ensure!(output.status.success(), "kubectl {arguments} failed");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// This program replaces CRDs and deletes the Secrets of control, which would destroy an installed mesh.
    fn refuse_cluster_in_use(&self) -> Result<()> {
        let names = self.kubectl(&format!("get namespace --selector !{OWN_LABEL} --output name"), &[])?;
        let is_built_in = |name: &str| name == "namespace/default" || name.starts_with("namespace/kube-");
        match names.lines().find(|name| !is_built_in(name)) {
            Some(name) => bail!("the cluster is in use, because it has {name}; give this program an empty one"),
            None => Ok(()),
        }
    }

    /// Control's CPU time does not show that it has written everything, because it also rests while it waits for a slow API server.
    fn wait_for_imports(&self, control: &mut Process) -> Result<()> {
        for _ in 0..MAX_IMPORT_CHECKS {
            control.check()?;
            let names = self.kubectl("-n bench get serviceimports --output name", &[])?;
            let count = u32::try_from(names.lines().count())?;
            if count >= self.services {
                return Ok(());
            }
            eprintln!("Control has written {count} of {} ServiceImports.", self.services);
            sleep(IMPORT_CHECK_INTERVAL);
        }
        bail!("control has not written all ServiceImports within {:?}", IMPORT_CHECK_INTERVAL * MAX_IMPORT_CHECKS)
    }

    fn create_objects(&self) -> Result<()> {
        if self.kubectl(&format!("-n bench get pod s{} --output name", self.services), &[]).is_ok() {
            return Ok(());
        }
        eprintln!("Creating {} Services with their pods. That takes about a minute for each thousand.", self.services);
        let apply = "apply --server-side --force-conflicts --validate=false -f";
        let crds = std::fs::canonicalize(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/crds"))?;
        self.kubectl(&format!("{apply} {}", crds.display()), &[])?;
        self.kubectl("wait --for condition=established crd --all", &[])?;
        let mut objects = ["bench", "isthmus-system"].map(|name| object("v1", "Namespace", name, json!({}))).to_vec();
        objects.push(object("v1", "ServiceAccount", "default", json!({})));
        objects.extend((1..=self.services).flat_map(service_objects));
        self.kubectl(&format!("{apply} -"), &objects)?;
        let statuses: Vec<_> = (1..=self.services).map(pod_status).collect();
        self.kubectl(&format!("{apply} - --subresource status"), &statuses).map(drop)
    }
}

fn object(api_version: &str, kind: &str, name: &str, mut rest: Value) -> Value {
    if let Some(fields) = rest.as_object_mut() {
        fields.insert("apiVersion".into(), api_version.into());
        fields.insert("kind".into(), kind.into());
        fields.insert(
            "metadata".into(),
            json!({"name": name, "namespace": "bench", "labels": {"app": name, OWN_LABEL: "true"}}),
        );
    }
    rest
}

fn service_objects(number: u32) -> [Value; 3] {
    let name = format!("s{number}");
    let service = json!({"selector": {"app": name}, "ports": [{"name": "http", "port": 80, "targetPort": 8080}]});
    let pod = json!({"schedulerName": "none", "containers": [{"name": "app", "image": "none"}]});
    [
        object("v1", "Service", &name, json!({"spec": service})),
        object("multicluster.x-k8s.io/v1alpha1", "ServiceExport", &name, json!({})),
        object("v1", "Pod", &name, json!({"spec": pod})),
    ]
}

fn pod_status(number: u32) -> Value {
    let address = std::net::Ipv4Addr::from(0x0a80_0000 + number).to_string();
    let status =
        json!({"phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "conditions": [ready(true)]});
    object("v1", "Pod", &format!("s{number}"), json!({"status": status}))
}

fn ready(is_ready: bool) -> Value {
    json!({"type": "Ready", "status": if is_ready { "True" } else { "False" }})
}

/// Returns the CPU time that control needs for a change, less what it uses at rest and for this program's queries.
fn cpu_of_change(control: &mut Process, admin: &Target, change: impl Fn(u32) -> Result<String>) -> Result<Duration> {
    let idle_cores = wait_until_idle(control, admin)?;
    let query_seconds = cpu_of_query(control, admin)?;
    let (mut compiled, began, before) = (compilations(admin)?, Instant::now(), control.cpu()?);
    let mut queries = 0;
    for number in 0..CHANGES {
        change(number)?;
        // A busy API server reports a change late. Without waiting, control would compile it together with the next.
        queries += wait_for_compilation(admin, &mut compiled)?;
    }
    let other_work = idle_cores * began.elapsed().as_secs_f64() + query_seconds * f64::from(queries);
    let used = control.cpu()? - before - other_work;
    Ok(Duration::from_secs_f64(used.max(0.0)) / CHANGES)
}

/// Returns the CPU seconds that control needs to answer [`compilations`].
fn cpu_of_query(control: &mut Process, admin: &Target) -> Result<f64> {
    let before = control.cpu()?;
    for _ in 0..CHANGES {
        compilations(admin)?;
    }
    Ok((control.cpu()? - before) / f64::from(CHANGES))
}

/// Waits until the number of compilations exceeds `compiled`, and updates that. Returns the number of its queries.
fn wait_for_compilation(admin: &Target, compiled: &mut u32) -> Result<u32> {
    for queries in 1..=MAX_PAUSES {
        sleep(PAUSE);
        let count = compilations(admin)?;
        if count > *compiled {
            *compiled = count;
            return Ok(queries);
        }
    }
    bail!("control has not compiled a change within {:?}", PAUSE * MAX_PAUSES)
}

/// Returns the cores that control uses then.
fn wait_until_idle(control: &mut Process, admin: &Target) -> Result<f64> {
    for _ in 0..MAX_IDLE_CHECKS {
        let before = control.cpu()?;
        sleep(IDLE_TIME);
        control.check()?;
        let cores = (control.cpu()? - before) / IDLE_TIME.as_secs_f64();
        // Control also rests while it waits for the first lists of a slow API server.
        if cores < IDLE_CORES && compilations(admin).is_ok_and(|count| count > 0) {
            return Ok(cores);
        }
        eprintln!("Waiting until control has written all statuses. It uses {cores:.3} cores.");
    }
    bail!("control does not come to rest below {IDLE_CORES} cores; measure a release build")
}

fn compilations(admin: &Target) -> Result<u32> {
    let metrics = http::get(admin, "/metrics")?;
    let count = metrics.lines().find_map(|line| line.strip_prefix("isthmus_control_compile_seconds_count "));
    Ok(count.context("control has no count of compilations")?.parse()?)
}
