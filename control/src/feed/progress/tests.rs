mod further_kinds;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use isthmus_mesh::{
    model::{
        Endpoints, Failover, Node, Resource, TransitExclusion,
        credential::Credential,
        ingress::{AttachedHost, Ingress, IngressRoutes, Server},
    },
    name::{Locality, ServiceName},
};
use proptest::prelude::*;

use super::*;
use crate::reconciler::snapshot_cache::{SnapshotCache, VersionedResource};

/// A client that keeps the version of each resource. An older one has wire version 3.
struct Client {
    role: Role,
    is_older: bool,
    versions: BTreeMap<String, u64>,
    progress: Progress,
    messages: usize,
}

fn hello(is_older: bool, run: &str, versions: &BTreeMap<String, u64>) -> Hello {
    let wire_max = if is_older { 3 } else { *isthmus_wire::WIRE_VERSIONS.end() };
    let hello = Hello { wire_max, node: "n1".into(), run: run.to_owned(), ..Hello::default() };
    if run != buckets::CONTENT_RUN {
        return Hello { versions: HashMap::from_iter(versions.clone()), ..hello };
    }
    let digests = buckets::digests(versions.iter().map(|(key, version)| (key.as_str(), *version)));
    Hello { digests, ..hello }
}

fn identity(namespace: &str, account: &str) -> SpiffeId {
    format!("spiffe://east.mesh.test/ns/{namespace}/sa/{account}").parse().unwrap()
}

impl Client {
    fn new(role: Role, is_older: bool) -> Self {
        let versions = BTreeMap::new();
        let progress = Progress::new(role, &identity("shop", "cart"), hello(is_older, "", &versions));
        Self { role, is_older, versions, progress, messages: 0 }
    }

    fn reconnect(&mut self, run: &str) {
        self.progress = Progress::new(self.role, &identity("shop", "cart"), hello(self.is_older, run, &self.versions));
    }

    /// Applies messages until there is none. Returns the number of resources in them.
    fn catch_up(&mut self, snapshot: &Snapshot) -> usize {
        let mut received = 0;
        loop {
            self.progress.observe(snapshot);
            let Some(part) = self.progress.next_part(snapshot) else { return received };
            received += part.upserts.len();
            self.apply(&part);
        }
    }

    fn apply(&mut self, part: &Part) {
        self.messages += 1;
        let upserts = part.wire_resources();
        let sent: Vec<&str> = upserts.iter().map(|resource| &*resource.key).collect();
        let is_complete = |key: &str| {
            buckets::bucket_of(key).is_some_and(|bucket| part.complete.contains(&u32::try_from(bucket).unwrap()))
        };
        self.versions
            .retain(|key, _| !part.removals.contains(key) && (sent.contains(&key.as_str()) || !is_complete(key)));
        self.versions.extend(upserts.into_iter().map(|resource| (resource.key, resource.version)));
    }
}

fn service(index: u16) -> ServiceName {
    format!("shop/s{index}").parse().unwrap()
}

fn endpoints(index: u16, clusters: u8) -> Arc<Resource> {
    let remote = (0..clusters).map(|cluster| (format!("c{cluster}").parse().unwrap(), vec![])).collect();
    Arc::new(Resource::Endpoints(Endpoints { service: service(index), local: vec![], remote }))
}

fn failover(index: u16) -> Arc<Resource> {
    Arc::new(Resource::Failover(Failover { service: service(index), tiers: vec![], when_nothing_healthy: None }))
}

fn node(name: &str) -> Arc<Resource> {
    Arc::new(Resource::Node(Node { name: name.into(), locality: Locality::default() }))
}

fn snapshot(resources: Vec<Arc<Resource>>) -> SnapshotCache {
    let mut cache = SnapshotCache::default();
    cache.replace(resources).unwrap();
    cache
}

/// Returns what a client of this role must have.
fn expected(snapshot: &Snapshot, role: Role) -> BTreeMap<String, u64> {
    let is_for = |key: &str| match role {
        Role::Proxy => !key.starts_with("node/") || key == "node/n1",
        Role::Gateway => (!key.starts_with("node/") || key == "node/n1") && !key.starts_with("failover/"),
        Role::NodeAgent => key == "trust" || key.starts_with("node-pod/n1/"),
        Role::NodeProxy => !key.starts_with("node") || key == "node/n1" || key.starts_with("node-pod/n1/"),
    };
    let version = |resource: &VersionedResource| match &*resource.resource {
        Resource::Endpoints(all) if role == Role::Gateway => {
            let local = Resource::Endpoints(Endpoints { remote: BTreeMap::new(), ..all.clone() });
            buckets::content_version(&serde_json::to_vec(&local).unwrap())
        }
        _ => resource.version,
    };
    let all = snapshot.resources().map(|resource| (resource.key.to_string(), version(resource)));
    all.filter(|(key, _)| is_for(key)).collect()
}

#[test]
fn a_sidecar_gets_the_telemetry_of_the_mesh_and_of_its_namespace() {
    let of = |namespace: Option<&str>| Telemetry { namespace: namespace.map(Into::into), ..Telemetry::default() };
    let all = [None, Some("shop"), Some("bank")].map(|namespace| Arc::new(Resource::Telemetry(of(namespace).into())));
    let (mut cache, mut client) = (snapshot(all.into()), Client::new(Role::Proxy, false));
    client.catch_up(cache.snapshot());
    assert_eq!(Vec::from_iter(client.versions.keys()), ["telemetry/*", "telemetry/shop"]);
    cache.replace(vec![]).unwrap();
    client.catch_up(cache.snapshot());
    assert!(client.versions.is_empty());
}

#[test]
fn a_client_that_has_everything_gets_one_empty_message_from_a_restarted_control() {
    let resources = || (0..500).flat_map(|index| [endpoints(index, 1), failover(index)]).collect();
    for (role, is_older) in [(Role::Proxy, false), (Role::Proxy, true), (Role::Gateway, false)] {
        let mut client = Client::new(role, is_older);
        assert!(client.catch_up(snapshot(resources()).snapshot()) >= 500);
        assert!(client.messages > 1 || role == Role::Gateway, "each message is small");
        let restarted = snapshot(resources());
        client.reconnect(buckets::CONTENT_RUN);
        let part = client.progress.next_part(restarted.snapshot()).unwrap();
        assert!(part.last && part.upserts.is_empty() && part.complete.is_empty(), "{role:?} {is_older}: {part:?}");
        assert!(client.progress.next_part(restarted.snapshot()).is_none());
        client.reconnect("a run of an older control");
        assert!(client.catch_up(restarted.snapshot()) >= 500, "versions of another kind say nothing");
        assert_eq!(client.versions, expected(restarted.snapshot(), role));
    }
}

#[test]
fn a_resource_that_changes_during_a_pass_is_sent_once_in_each_version() {
    let all = |clusters| (0..2000).map(|index| endpoints(index, clusters)).collect();
    let (mut cache, mut client) = (snapshot(all(0)), Client::new(Role::Proxy, false));
    let mut sent = 0;
    for clusters in 1..4 {
        let part = client.progress.next_part(cache.snapshot()).unwrap();
        assert!(!part.last);
        sent += part.upserts.len();
        client.apply(&part);
        cache.replace(all(clusters)).unwrap();
    }
    assert_eq!(client.catch_up(cache.snapshot()), 2000, "the rest, and the {sent} that were sent before");
    assert_eq!(client.versions, expected(cache.snapshot(), Role::Proxy));
}

#[test]
fn after_a_partial_snapshot_everything_is_sent_again() {
    let mut cache = snapshot(vec![endpoints(1, 0), endpoints(2, 0)]);
    cache.set_partial(true);
    for is_older in [false, true] {
        let mut client = Client::new(Role::Proxy, is_older);
        client.catch_up(cache.snapshot());
        // The client merged them with what it had.
        client.versions.values_mut().for_each(|version| *version = 0);
        client.versions.insert("endpoints/shop/s3".into(), 0);
        let mut complete = cache.snapshot().clone();
        complete.partial = false;
        assert_eq!(client.catch_up(&complete), 2);
        assert_eq!(client.versions, expected(&complete, Role::Proxy), "older: {is_older}");
    }
}

#[test]
fn the_proven_identity_decides_who_gets_gateways_and_keys() {
    let gateway = |namespace: &str| {
        let selector = [("large".to_owned(), "x".repeat(MAX_MESSAGE_BYTES))].into();
        Resource::Ingress(
            Ingress { namespace: namespace.into(), name: "g".into(), selector, ..Ingress::default() }.into(),
        )
    };
    let (namespace, service_account) = ("shop".into(), "edge".into());
    let key = Resource::Credential(
        Credential { namespace, service_account, name: "k".into(), ..Credential::default() }.into(),
    );
    let settings = Resource::IngressSettings(Default::default());
    let cache = snapshot([gateway("shop"), gateway("shop2"), key, settings].map(Arc::new).into());
    let (shop, other, key) = ("ingress/shop/istio/g", "ingress/shop2/istio/g", "credential/shop/edge/k");
    for (namespace, account, role, expected) in [
        ("shop", "edge", WireRole::Ingress, vec![key, "ingress/*", shop]),
        ("shop", "edge", WireRole::Proxy, vec![key, "ingress/*"]),
        ("shop", "ed", WireRole::Ingress, vec!["ingress/*", shop]),
        ("shop2", "edge", WireRole::Ingress, vec!["ingress/*", other]),
        ("isthmus-system", "ingressgateway", WireRole::Ingress, vec!["ingress/*", shop, other]),
    ] {
        let mut client = Client::new(Role::Proxy, false);
        client.versions = [(key.into(), 1), ("ingress/shop/istio/deleted".into(), 1)].into();
        let (role, scoped_versions) = (role.into(), client.versions.clone().into_iter().collect());
        let hello = Hello { role, scoped_versions, ..hello(false, "", &BTreeMap::new()) };
        client.progress = Progress::new(Role::Proxy, &identity(namespace, account), hello);
        client.catch_up(cache.snapshot());
        assert_eq!(Vec::from_iter(client.versions.keys()), expected, "{namespace}/{account}");
    }
}

#[test]
fn a_proxy_gets_the_policies_of_the_mesh_and_of_its_proven_namespace_in_its_first_message() {
    let policies = |key| Arc::new(Resource::Security(Security::unreadable(key).unwrap().into()));
    let cache = snapshot(["security/*", "security/shop", "security/bank"].map(policies).into());
    let expected = ["security/*", "security/shop"];
    for wire_max in 3..=*isthmus_wire::WIRE_VERSIONS.end() {
        let hello = Hello { wire_max, ..hello(false, "", &BTreeMap::new()) };
        let mut progress = Progress::new(Role::Proxy, &identity("shop", "cart"), hello);
        let first = progress.next_part(cache.snapshot()).unwrap();
        assert_eq!(first.upserts.iter().map(|resource| &*resource.key).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_change_of_remote_endpoints_reaches_proxies_and_no_gateway() {
    for (role, expected) in [(Role::Proxy, 1), (Role::Gateway, 0)] {
        let mut cache = snapshot(vec![endpoints(0, 1)]);
        let mut client = Client::new(role, false);
        client.catch_up(cache.snapshot());
        cache.replace(vec![endpoints(0, 2)]).unwrap();
        assert_eq!(client.catch_up(cache.snapshot()), expected);
    }
}

#[test]
fn gateways_get_nothing_that_only_callers_need() {
    for key in ["external/com/example", "sidecar/shop", "caller-routing/shop/example.com/api", "failover/com/*"] {
        assert!(ClientKind::Proxies.gets(key) && !ClientKind::Gateways.gets(key));
    }
}

#[test]
fn only_proxies_get_the_rules_for_spilling_and_what_is_drained() {
    let rules = isthmus_mesh::model::SpillRules { service: service(1), spill: None, when_full: None, held: [].into() };
    let added = [Resource::SpillRules(rules), Resource::Drained(Default::default())].map(Arc::new);
    let cache = snapshot([endpoints(1, 1)].into_iter().chain(added).collect());
    for role in [Role::Proxy, Role::NodeProxy, Role::Gateway] {
        for wire_max in 3..=*isthmus_wire::WIRE_VERSIONS.end() {
            let mut client = Client::new(role, false);
            let hello = Hello { wire_max, ..hello(false, "", &BTreeMap::new()) };
            client.progress = Progress::new(role, &identity("shop", "cart"), hello);
            client.catch_up(cache.snapshot());
            let has = ["endpoints/shop/s1", "spill/shop/s1", "drained"].map(|key| client.versions.contains_key(key));
            let gets_them = role != Role::Gateway;
            assert_eq!(has, [true, gets_them, gets_them], "{role:?} {wire_max}");
        }
    }
}

#[test]
fn only_proxies_get_the_resources_of_pods() {
    let terminating = isthmus_mesh::model::TerminatingEndpoints { service: service(1), ids: [].into() };
    let cache = snapshot(vec![endpoints(1, 1), Arc::new(Resource::TerminatingEndpoints(terminating))]);
    for (role, wire_max, gets_it) in [(Role::Proxy, 3, true), (Role::Proxy, 4, true), (Role::Gateway, 4, false)] {
        let mut client = Client::new(role, false);
        let hello = Hello { wire_max, ..hello(false, "", &BTreeMap::new()) };
        client.progress = Progress::new(role, &identity("shop", "cart"), hello);
        client.catch_up(cache.snapshot());
        assert!(client.versions.contains_key("endpoints/shop/s1"));
        assert_eq!(client.versions.contains_key("terminating/shop/s1"), gets_it, "{role:?} {wire_max}");
    }
    assert!(ClientKind::Proxies.gets("workload/shop/a") && ClientKind::Proxies.gets("istio/settings"));
    assert!(!ClientKind::Gateways.gets("istio/settings") && !ClientKind::NodeAgents.gets("istio/settings"));
}

#[test]
fn an_agent_gets_the_pods_of_its_node_and_no_other_client_gets_any() {
    let pod = |node, uid| Arc::new(crate::reconciler::snapshot_cache::tests::node_pod(node, uid));
    let mut cache = snapshot(vec![endpoints(1, 1), pod("n1", "a"), pod("n1", "b"), pod("n10", "c")]);
    let mut agent = Client::new(Role::NodeAgent, false);
    agent.catch_up(cache.snapshot());
    assert_eq!(Vec::from_iter(agent.versions.keys()), ["node-pod/n1/a", "node-pod/n1/b"]);
    cache.replace(vec![endpoints(1, 2), pod("n1", "b")]).unwrap();
    agent.catch_up(cache.snapshot());
    assert_eq!(agent.versions, expected(cache.snapshot(), Role::NodeAgent));
    for role in [Role::Proxy, Role::Gateway] {
        let mut client = Client::new(role, false);
        client.catch_up(cache.snapshot());
        assert_eq!(Vec::from_iter(client.versions.keys()), ["endpoints/shop/s1"]);
    }
}

#[test]
fn a_node_proxy_gets_the_namespaces_of_its_pods_and_keeps_them_after_the_pods_are_deleted() {
    let pod = |node| Arc::new(crate::reconciler::snapshot_cache::tests::node_pod(node, "a"));
    let of = |namespace: Option<&str>| Telemetry { namespace: namespace.map(Into::into), ..Telemetry::default() };
    let telemetry = |namespace| Arc::new(Resource::Telemetry(of(namespace).into()));
    let rest = vec![endpoints(1, 1), node("n1"), telemetry(None), telemetry(Some("shop")), telemetry(Some("bank"))];
    let with = |pod| rest.iter().cloned().chain([pod]).collect::<Vec<_>>();
    let mut cache = snapshot(with(pod("n2")));
    let mut proxy = Client::new(Role::NodeProxy, false);
    proxy.catch_up(cache.snapshot());
    assert_eq!(Vec::from_iter(proxy.versions.keys()), ["endpoints/shop/s1", "node/n1", "telemetry/*"]);
    cache.replace(with(pod("n1"))).unwrap();
    let part = proxy.progress.next_part(cache.snapshot()).unwrap();
    assert_eq!(Vec::from_iter(part.upserts.iter().map(|one| &*one.key)), ["telemetry/shop", "node-pod/n1/a"]);
    proxy.apply(&part);
    cache.replace(rest.clone()).unwrap();
    proxy.catch_up(cache.snapshot());
    assert!(proxy.versions.contains_key("telemetry/shop") && !proxy.versions.contains_key("node-pod/n1/a"));
    cache.replace(vec![]).unwrap();
    proxy.catch_up(cache.snapshot());
    assert!(proxy.versions.is_empty());
}

#[test]
fn the_stream_of_an_ambient_pod_gets_no_configuration_and_is_told_that_it_has_everything() {
    let cache = snapshot(vec![endpoints(1, 1), node("n1"), Arc::new(Resource::Telemetry(Telemetry::default().into()))]);
    let role = WireRole::AmbientPod.into();
    let hello = Hello { role, ..hello(false, "", &BTreeMap::new()) };
    let mut progress = Progress::new(Role::Proxy, &identity("shop", "cart"), hello);
    let part = progress.next_part(cache.snapshot()).unwrap();
    assert!(part.is_empty() && part.last, "{part:?}");
    progress.subscribe(vec!["pods/shop/s1".into()]);
    assert!(progress.next_part(cache.snapshot()).is_none());
}

fn transit_exclusion(index: u16) -> Arc<Resource> {
    let clusters = ["west".parse().unwrap()].into();
    Arc::new(Resource::TransitExclusion(TransitExclusion { service: service(index), clusters }))
}

#[test]
fn only_gateways_get_exclusions_of_transit_and_all_digests_agree() {
    let resources = || vec![endpoints(1, 1), transit_exclusion(1)];
    for (role, wire_max, gets_it) in
        [(Role::Gateway, 3, true), (Role::Gateway, 4, true), (Role::Proxy, 3, false), (Role::Proxy, 4, false)]
    {
        let mut client = Client::new(role, false);
        let connect = |client: &mut Client| {
            let hello = Hello { wire_max, ..hello(false, buckets::CONTENT_RUN, &client.versions) };
            client.progress = Progress::new(role, &identity("shop", "cart"), hello);
        };
        connect(&mut client);
        client.catch_up(snapshot(resources()).snapshot());
        assert_eq!(client.versions.contains_key("transit/shop/s1"), gets_it, "{role:?} of version {wire_max}");
        let mut restarted = snapshot(resources());
        connect(&mut client);
        assert_eq!(client.catch_up(restarted.snapshot()), 0, "{role:?} of version {wire_max} has everything");
        restarted.replace(vec![endpoints(1, 1)]).unwrap();
        let part = client.progress.next_part(restarted.snapshot()).unwrap();
        assert_eq!(part.removals.len(), usize::from(gets_it));
    }
}

#[test]
fn a_gateway_gets_an_exclusion_of_transit_in_the_message_that_has_its_service() {
    let cache = snapshot((0..1000).flat_map(|index| [endpoints(index, 1), transit_exclusion(index)]).collect());
    let hello = Hello { wire_max: 3, ..hello(false, "", &BTreeMap::new()) };
    let mut progress = Progress::new(Role::Gateway, &identity("isthmus-system", "gateway"), hello);
    let mut messages = 0;
    while let Some(part) = progress.next_part(cache.snapshot()) {
        let names = |kind| Vec::from_iter(part.upserts.iter().filter_map(|resource| resource.key.strip_prefix(kind)));
        assert_eq!(names("endpoints/"), names("transit/"));
        messages += 1;
    }
    assert!(messages > 1);
}

proptest! {
    #[test]
    fn a_client_that_applies_every_message_has_the_current_snapshot(
        steps in proptest::collection::vec((proptest::collection::btree_map(0..40u16, 0..3u8, 0..30), 0..6u8), 1..12),
        is_older: bool,
        is_gateway: bool,
    ) {
        let role = if is_gateway { Role::Gateway } else { Role::Proxy };
        let (mut cache, mut client) = (SnapshotCache::default(), Client::new(role, is_older));
        for (contents, step) in steps {
            let services = contents.iter().flat_map(|(index, clusters)| [endpoints(*index, *clusters), failover(*index)]);
            let nodes = ["n1", "n2"].into_iter().take(usize::from(step % 3)).map(node);
            cache.replace(services.chain(nodes).collect()).unwrap();
            match step {
                0 => continue,
                // One message of a pass, which later ones continue with a newer snapshot.
                1 => if let Some(part) = client.progress.next_part(cache.snapshot()) { client.apply(&part) },
                2 => client.reconnect(buckets::CONTENT_RUN),
                _ => drop(client.catch_up(cache.snapshot())),
            }
        }
        client.catch_up(cache.snapshot());
        prop_assert_eq!(client.versions, expected(cache.snapshot(), role));
    }
}

#[test]
fn an_ingress_gets_only_the_routes_that_changed() {
    let servers = vec![Server { id: 7, ..Server::default() }];
    let gateway = Ingress { namespace: "shop".into(), name: "g".into(), servers, ..Ingress::default() };
    let site = |number: usize| {
        let attached = AttachedHost { server: 7, hosts: vec![format!("site-{number}.test")], ..Default::default() };
        let object = format!("VirtualService/shop/site-{number}");
        let routes =
            IngressRoutes { gateway: gateway.key(), object, virtual_hosts: vec![attached], ..Default::default() };
        Resource::IngressRoutes(routes.into())
    };
    let resources = |sites: std::ops::Range<usize>| {
        Vec::from_iter(sites.map(site).chain([Resource::Ingress(gateway.clone().into())]).map(Arc::new))
    };
    for is_older in [false, true] {
        let mut cache = snapshot(resources(0..500));
        let mut client = Client::new(Role::Proxy, is_older);
        let hello = Hello { role: WireRole::Ingress.into(), ..hello(is_older, "", &BTreeMap::new()) };
        client.progress = Progress::new(Role::Proxy, &identity("shop", "edge"), hello);
        assert_eq!(client.catch_up(cache.snapshot()), 501);
        cache.replace(resources(1..501)).unwrap();
        let part = client.progress.next_part(cache.snapshot()).unwrap();
        let [sent] = &part.upserts[..] else { panic!("{} resources", part.upserts.len()) };
        let json = String::from_utf8_lossy(&sent.body);
        assert!(json.contains("site-500.test") && !json.contains("site-0.test"));
        assert!(!json.contains("site-1.test"));
        assert_eq!(part.removals, [site(0).key()]);
    }
}
