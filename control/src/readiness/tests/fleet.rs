//! Clusters with real compilers and rehearsers, which exchange their requests as JSON in virtual time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use isthmus_config::{compile::LocalCluster, readiness::internal::call_digest};
use isthmus_mesh::{
    model::EndpointState,
    name::ClusterName,
    readiness::{Call, Caller, Severity},
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    call_memory::{RememberedCalls, WorkloadCalls},
    objects::{self, SourceSnapshot},
    readiness::{
        peer::Announcement,
        protocol::{MAX_RESPONSE_BYTES, Request, Response},
        rehearser::{Rehearser, StoredNeeds, Summaries},
    },
    reconciler::{
        LocalSettings, RehearsalInputs,
        compiler::{CompileInputs, Compiled, Compiler},
    },
    registry::{Endpoints, RegisteredWorkload},
    remote_clusters::{Membership, RemoteClusters},
};

const STEP: Duration = Duration::from_millis(200);

/// How a cluster treats the others.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Conduct {
    Answers,
    /// It has no summary, as after its loss or with an older release.
    Silent,
    Fails,
    Hangs,
}

pub(super) struct Cluster {
    settings: LocalSettings,
    sources: SourceSnapshot,
    pub(super) pods: Endpoints,
    calls: Arc<RememberedCalls>,
    remote: Arc<RemoteClusters>,
    compiler: Compiler,
    compiled: Compiled,
    pub(super) backends: Arc<crate::reconciler::SharedBackends>,
    pub(super) rehearser: Rehearser,
    pub(super) conduct: Conduct,
}

impl Cluster {
    pub(super) fn new(name: &str) -> Self {
        let core = LocalCluster {
            mesh: "mesh.test".parse().unwrap(),
            cluster: name.parse().unwrap(),
            region: name.split('-').next().unwrap().into(),
            zones: vec![],
            nodes: BTreeMap::new(),
            gateways: vec![],
            advertised_gateways: Default::default(),
            federation_member: None,
            roots: vec![],
            revocation_lists: vec![],
            commit: String::new(),
            mesh_config: Default::default(),
            istio: None,
        };
        Self {
            settings: LocalSettings { core, dns_for: None },
            sources: SourceSnapshot { loaded: true, ..SourceSnapshot::default() },
            pods: Endpoints::default(),
            calls: Arc::default(),
            remote: Arc::default(),
            backends: Arc::default(),
            compiler: Compiler::default(),
            compiled: Compiled::default(),
            rehearser: Rehearser::new(StoredNeeds::new()),
            conduct: Conduct::Answers,
        }
    }

    pub(super) fn apply(&mut self, version: &str, kind: &str, name: &str, spec: &str) -> &mut Self {
        let text = format!(
            "{{apiVersion: {version}, kind: {kind}, metadata: {{name: {name}, namespace: shop}}, spec: {{{spec}}}}}"
        );
        let file = format!("{kind}-{name}.yaml");
        let objects = Arc::new(objects::parse(&file, &text).unwrap());
        Arc::make_mut(&mut self.sources.objects).insert(file, objects);
        self
    }

    /// Adds an exported service with one pod.
    pub(super) fn serve(&mut self, app: &str) -> &mut Self {
        self.apply("v1", "Service", app, &format!("selector: {{app: {app}}}, ports: [{{name: http, port: 80}}]"));
        self.export(app, "").add_pod(app)
    }

    pub(super) fn export(&mut self, app: &str, spec: &str) -> &mut Self {
        self.apply("multicluster.x-k8s.io/v1alpha1", "ServiceExport", app, spec)
    }

    pub(super) fn withdraw(&mut self, app: &str) {
        Arc::make_mut(&mut self.sources.objects).remove(&format!("ServiceExport-{app}.yaml"));
    }

    pub(super) fn authorize(&mut self, app: &str, spec: &str) -> &mut Self {
        let spec = format!("selector: {{matchLabels: {{app: {app}}}}}, {spec}");
        self.apply("security.istio.io/v1", "AuthorizationPolicy", app, &spec)
    }

    pub(super) fn add_pod(&mut self, app: &str) -> &mut Self {
        let number = self.pods.len();
        let pod = RegisteredWorkload {
            workload: format!("{app}-{number}").parse().unwrap(),
            identity: format!("spiffe://{}.mesh.test/ns/shop/sa/{app}", self.settings.cluster).parse().unwrap(),
            labels: [("app".into(), app.into())].into(),
            inbound: format!("10.0.{}.{}:15006", number / 256, number % 256).parse().unwrap(),
            locality: Default::default(),
            state: EndpointState::Ready,
            weight: 1,
            is_older: false,
            is_ambient: false,
            captured_ports: None,
            mtls_at_ports: false,
        };
        self.pods.insert(pod.workload.clone(), Arc::new(pod));
        self
    }

    pub(super) fn label_pods(&mut self, name: &str, value: &str) {
        for (id, pod) in self.pods.clone().iter() {
            let mut pod = RegisteredWorkload::clone(pod);
            pod.labels.insert(name.into(), value.into());
            self.pods.insert(id.clone(), Arc::new(pod));
        }
    }

    pub(super) fn remember(&mut self, app: &str, callees: &[&str]) -> &mut Self {
        let call = |callee: &&str| {
            let mut call = Call::new(format!("{callee}.shop.svc.clusterset.local"), 80);
            call.destination = format!("shop/{callee}").parse().ok();
            call.methods.insert("GET".into());
            call
        };
        let mut caller = Caller::new(format!("shop/{app}"), "shop", app);
        caller.labels.insert("app".into(), app.into());
        let services = vec![caller.name.parse().unwrap()];
        let mut workloads = self.calls.workloads.clone();
        let calls: Vec<_> = callees.iter().map(call).collect();
        let settings = |call| Some(call_digest(&self.compiler.configuration()?, &caller, call));
        let first_settings = calls.iter().map(settings).collect();
        workloads.push(Arc::new(WorkloadCalls { caller, services, calls, first_settings }));
        self.calls = Arc::new(RememberedCalls::new(workloads, 0));
        self
    }

    /// Returns the sentences of its findings with this severity, one in a line.
    pub(super) fn findings(&self, severity: Severity) -> String {
        let findings = self.rehearser.responder().unwrap().findings.iter();
        Vec::from_iter(findings.filter(|one| one.severity == severity).map(|one| one.text.as_str())).join("\n")
    }

    pub(super) fn respond(&self, from: &str, request: &Request) -> Option<Response> {
        let response = self.rehearser.responder()?.respond(&from.parse().unwrap(), &transmit(request, 16_000))?;
        Some(transmit(&response, MAX_RESPONSE_BYTES))
    }

    /// Adds its statements to `all`.
    pub(super) fn publish(&mut self, all: &mut RemoteClusters) {
        self.compile();
        let name = &self.settings.cluster;
        let trust_domain = name.trust_domain(&self.settings.mesh);
        let membership = Membership { trust_domain, roots: vec![], key: vec![], addresses: vec![], operator: false };
        all.memberships.insert(name.clone(), membership);
        all.contents.insert(name.clone(), Arc::new(self.compiled.contents.values().cloned().collect()));
    }

    pub(super) fn import(&mut self, all: &RemoteClusters) {
        let mut remote = all.clone();
        remote.memberships.remove(&self.settings.cluster);
        remote.contents.remove(&self.settings.cluster);
        self.remote = Arc::new(remote);
        self.compile();
    }

    pub(super) fn compile(&mut self) {
        let inputs = CompileInputs {
            settings: &self.settings,
            sources: &self.sources,
            workloads: &self.pods,
            remote_clusters: &self.remote,
            health_records: &BTreeMap::new(),
            address_indexes: &self.compiled.address_indexes,
            policies_first_seen: &BTreeMap::new(),
            exports_first_seen: &BTreeMap::new(),
            pins: &BTreeMap::new(),
            now_ms: 0,
        };
        self.compiled = self.compiler.compile_postponing(&inputs, &|_, _| false);
    }

    /// Returns true if a resource is packed, and nobody has unpacked it for good.
    pub(super) fn keeps_packed(&self, key: &str) -> bool {
        self.compiled.resources.slot(key).unwrap().is_only_json()
    }

    /// Returns true if it has judged.
    pub(super) fn tick(&mut self, summaries: &Summaries) -> bool {
        let inputs = RehearsalInputs {
            cluster: self.settings.cluster.clone(),
            region: self.settings.region.clone(),
            configuration: Arc::new(self.compiler.configuration().unwrap()),
            resources: self.compiled.resources.clone(),
            failover: self.compiled.failover_by_service.clone(),
            accepted: self.compiler.accepted_losses(),
            calls: Arc::clone(&self.calls),
            remote: Arc::clone(&self.remote),
            backends: Arc::default(),
        };
        self.rehearser.update(inputs, Summaries { backends: Arc::clone(&self.backends), ..summaries.clone() });
        let has_news = self.rehearser.has_news();
        if has_news {
            self.rehearser.judge();
        }
        has_news
    }

    pub(super) fn announcement(&self) -> Option<Announcement> {
        let responder = self.rehearser.responder().filter(|_| self.conduct != Conduct::Silent)?;
        Some(Announcement { revision: responder.revisions.cluster, missing: None })
    }
}

pub(super) fn transmit<T: Serialize + DeserializeOwned>(message: &T, max_bytes: usize) -> T {
    let json = serde_json::to_vec(message).unwrap();
    assert!(json.len() <= max_bytes, "a message has {} bytes", json.len());
    serde_json::from_slice(&json).unwrap()
}

/// What the clusters have done in some time.
#[derive(Debug, Default)]
pub(super) struct Work {
    pub(super) passes: usize,
    pub(super) requests: Vec<Request>,
}

#[derive(Default)]
pub(super) struct Fleet {
    pub(super) clusters: BTreeMap<ClusterName, Cluster>,
    pub(super) summaries: Summaries,
    now: Duration,
}

impl Fleet {
    /// Returns a cluster, which joins if it is new.
    pub(super) fn cluster(&mut self, name: &str) -> &mut Cluster {
        self.clusters.entry(name.parse().unwrap()).or_insert_with(|| Cluster::new(name))
    }

    /// Compiles all clusters, and lets 15 s pass.
    pub(super) fn run(&mut self) -> Work {
        let mut all = RemoteClusters::default();
        self.clusters.values_mut().for_each(|cluster| cluster.publish(&mut all));
        self.clusters.values_mut().for_each(|cluster| cluster.import(&all));
        let mut work = Work::default();
        let end = self.now + Duration::from_secs(15);
        while self.now < end {
            if self.now.subsec_millis() == 0 {
                let announced =
                    self.clusters.iter().filter_map(|(name, one)| Some((name.clone(), one.announcement()?)));
                self.summaries.announcements = announced.collect();
                for cluster in self.clusters.values_mut() {
                    work.passes += usize::from(cluster.tick(&self.summaries));
                    cluster.rehearser.assert_no_change_is_missed();
                }
            }
            work.requests.extend(all.memberships.keys().filter_map(|from| self.ask(from.as_str())));
            self.now += STEP;
        }
        work
    }

    fn ask(&mut self, from: &str) -> Option<Request> {
        let now = self.now;
        let (to, request) = self.cluster(from).rehearser.poll_request(now)?;
        let asked = &self.clusters[&to];
        if asked.conduct != Conduct::Hangs {
            let response = asked.respond(from, &request).filter(|_| asked.conduct == Conduct::Answers);
            self.cluster(from).rehearser.handle_response(&to, response, now);
        }
        Some(request)
    }
}
