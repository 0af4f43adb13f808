//! Merges registered workloads with their pods. The sidecar decides whether there is an endpoint; labels, zone and
//! readiness come from the pod. A workload without its pod is not an endpoint.

use std::sync::Arc;

use isthmus_config::compile::PodDetails;
use isthmus_inject::names::INJECTED_LABEL;
use isthmus_kubernetes::topology::{Workload, Workloads};
use isthmus_mesh::{
    model::{EndpointState, cluster_proxy},
    name::SYSTEM_NAMESPACE,
};

use super::{Endpoints, RegisteredWorkload};

/// Returns the pod of a registered workload, if it exists with the same name, service account and address. A recreated
/// pod of a StatefulSet has the old name and another address.
#[must_use]
pub fn find_pod<'a>(workload: &RegisteredWorkload, workloads: &'a Workloads) -> Option<&'a Arc<Workload>> {
    let pod = workloads.find_registered(workload.identity.namespace(), &workload.workload)?;
    let is_same =
        pod.service_account == workload.identity.service_account() && pod.addresses.contains(&workload.inbound.ip());
    is_same.then_some(pod)
}

/// Returns true if the pod of a registered workload exists, and is in ambient mode.
#[must_use]
pub fn is_ambient(workload: &RegisteredWorkload, workloads: &Workloads) -> bool {
    find_pod(workload, workloads).is_some_and(|pod| pod.ambient().is_some())
}

/// Returns true once all ready pods with a sidecar or in ambient mode have registered. Before that, a control that starts without saved
/// state would publish endpoint lists that are wrongly empty.
#[must_use]
pub fn have_all_ready_pods_registered(registered: &Endpoints, workloads: &Workloads) -> bool {
    let is_awaited = |namespace: &str, pod: &Workload| {
        (will_register(namespace, pod) || pod.ambient().is_some()) && pod.state == EndpointState::Ready
    };
    let has_awaited_pod = |workload: &RegisteredWorkload| {
        find_pod(workload, workloads).is_some_and(|pod| is_awaited(workload.identity.namespace(), pod))
    };
    let registered_count = registered.values().filter(|workload| has_awaited_pod(workload)).count();
    registered_count >= workloads.named().filter(|(name, pod)| is_awaited(&name.namespace, pod)).count()
}

/// Returns true if a pod has a proxy that registers. The cluster proxy does so like a sidecar, but is not injected.
pub(super) fn will_register(namespace: &str, pod: &Workload) -> bool {
    let is_cluster_proxy = namespace == SYSTEM_NAMESPACE && pod.service_account == cluster_proxy::SERVICE_ACCOUNT;
    pod.labels.contains_key(INJECTED_LABEL) || is_cluster_proxy
}

/// Returns what exports need to know of a pod.
pub(super) fn details(pod: &Workload) -> PodDetails {
    PodDetails {
        // The API server accepts only valid hostnames, so the text that fails here is the empty one.
        hostname: pod.hostname.parse().ok(),
        subdomain: pod.subdomain.clone(),
        addresses: pod.addresses.clone(),
        udp_ports: pod.udp_ports.clone(),
        port_mappings: pod.port_mappings.clone(),
        istio: None,
        is_ambient: pod.ambient().is_some(),
    }
}

/// Returns a workload with the state of its pod.
pub(super) fn merge_pod(workload: RegisteredWorkload, pod: &Workload) -> RegisteredWorkload {
    let state = match (workload.state, pod.state) {
        // The sidecar knows first that its pod drains.
        (EndpointState::Draining, _) => EndpointState::Draining,
        // The kubelet saw it ready before its node was lost. No component has reported that it is not.
        (EndpointState::Unknown, EndpointState::Ready) => EndpointState::Unknown,
        (_, pod_state) => pod_state,
    };
    let mut locality = pod.locality.clone();
    if locality.zone.is_empty() && locality.region.is_empty() {
        locality = workload.locality;
    }
    RegisteredWorkload { labels: pod.labels.clone(), locality, state, ..workload }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeMap;

    use isthmus_config::compile::{self, SidecarState};
    use isthmus_inject::{Values, values::Ambient};
    use isthmus_kubernetes::{
        Cache, Topology,
        internal::{Kind, ObjectEvent, WatchedObject},
    };
    use isthmus_mesh::name::Locality;
    use serde_json::{Value, json};

    use super::*;
    use crate::registry::{unregistered::UnregisteredPods, workloads::RegisteredWorkloads};

    /// Converts pods and registrations as the compiler does.
    #[derive(Default)]
    struct Converter {
        registered: RegisteredWorkloads,
        unregistered: UnregisteredPods,
    }

    impl Converter {
        fn convert(
            &mut self,
            pods: &Arc<Workloads>,
            registered: &[Arc<RegisteredWorkload>],
        ) -> Vec<Arc<compile::Workload>> {
            let registered = self.registered.convert(&endpoints(registered), Some(pods));
            self.unregistered.add_to(registered, pods, &"east.mesh.test".parse().unwrap()).iter().cloned().collect()
        }
    }

    fn endpoints(registered: &[Arc<RegisteredWorkload>]) -> Endpoints {
        registered.iter().map(|one| (one.workload.clone(), Arc::clone(one))).collect()
    }

    /// Returns the topology of a cluster in which ambient mode is on.
    pub(crate) fn ambient_topology(pods: &[Value]) -> Topology {
        let ambient = Some(Ambient { enabled: true, ..Ambient::default() });
        let values = Values { ambient, ..Values::new("mesh.test".parse().unwrap(), "east".parse().unwrap()) };
        Topology { injection: Some(Arc::new(values)), ..Topology::default() }.next(&cache(pods), SYSTEM_NAMESPACE)
    }

    fn topology(pods: &[Value]) -> Topology {
        Topology::from_cache(&cache(pods), SYSTEM_NAMESPACE)
    }

    fn cache(pods: &[Value]) -> Cache {
        let parse =
            |object: &Value| WatchedObject::parse(Kind::Pod, serde_json::from_value(object.clone()).unwrap()).unwrap();
        let mut cache = Cache::default();
        cache.handle_event(ObjectEvent::Listed(Kind::Pod, pods.iter().map(parse).collect()));
        cache
    }

    fn reviews_pod(ip: &str, ready: &str) -> Value {
        let labels =
            json!({"app": "reviews", "topology.kubernetes.io/region": "east", "topology.kubernetes.io/zone": "east-a"});
        json!({
            "metadata": {"name": "reviews-1", "namespace": "shop", "labels": labels},
            "spec": {"serviceAccountName": "reviews"},
            "status": {"phase": "Running", "podIP": ip, "conditions": [{"type": "Ready", "status": ready}]},
        })
    }

    fn registered(id: &str, state: EndpointState) -> RegisteredWorkload {
        RegisteredWorkload {
            workload: id.parse().unwrap(),
            identity: "spiffe://east.mesh.test/ns/shop/sa/reviews".parse().unwrap(),
            labels: BTreeMap::new(),
            inbound: "10.0.0.1:15006".parse().unwrap(),
            locality: Locality::default(),
            state,
            weight: 1,
            is_older: false,
            is_ambient: false,
            captured_ports: None,
            mtls_at_ports: false,
        }
    }

    fn endpoint(id: &str, state: EndpointState, pods: &[Value]) -> Option<RegisteredWorkload> {
        let registered = registered(id, state);
        find_pod(&registered, &topology(pods).workloads).map(|pod| merge_pod(registered.clone(), pod))
    }

    #[test]
    fn an_endpoint_has_the_locality_labels_and_state_of_its_pod() {
        for id in ["reviews-1", "reviews-1.shop"] {
            let endpoint = endpoint(id, EndpointState::Ready, &[reviews_pod("10.0.0.1", "True")]).unwrap();
            assert_eq!((endpoint.locality.zone.as_str(), endpoint.state), ("east-a", EndpointState::Ready));
            assert_eq!(endpoint.labels["app"], "reviews");
        }
    }

    #[test]
    fn readiness_comes_from_the_kubelet_and_draining_from_the_sidecar() {
        use EndpointState::{Draining, Ready, Unknown, Unready};
        let state = |sidecar_state, pod_ready| {
            endpoint("reviews-1", sidecar_state, &[reviews_pod("10.0.0.1", pod_ready)]).unwrap().state
        };
        assert_eq!(state(Ready, "False"), Unready);
        assert_eq!(state(Unready, "True"), Ready);
        assert_eq!(state(Draining, "True"), Draining);
        assert_eq!((state(Unknown, "True"), state(Unknown, "False")), (Unknown, Unready));
    }

    #[test]
    fn only_sidecars_of_ready_pods_are_awaited() {
        let with_sidecar = |mut pod: Value| {
            pod["metadata"]["labels"][INJECTED_LABEL] = "1.0".into();
            pod
        };
        let all_registered = |pods: &[Value], registered: &[Arc<RegisteredWorkload>]| {
            have_all_ready_pods_registered(&endpoints(registered), &topology(pods).workloads)
        };
        let sidecar = [Arc::new(registered("reviews-1", EndpointState::Ready))];
        let ready = [with_sidecar(reviews_pod("10.0.0.1", "True"))];
        assert!(!all_registered(&ready, &[]) && all_registered(&ready, &sidecar));
        assert!(
            !all_registered(&[with_sidecar(reviews_pod("10.0.0.2", "True"))], &sidecar),
            "it registered at another address"
        );
        assert!(
            all_registered(&[with_sidecar(reviews_pod("10.0.0.1", "False"))], &[]),
            "its sidecar may not be up yet"
        );
        assert!(all_registered(&[reviews_pod("10.0.0.1", "True")], &[]), "it has no sidecar");
    }

    #[test]
    fn only_a_pod_that_was_not_injected_and_has_not_registered_counts_as_without_a_sidecar() {
        let mut converter = Converter::default();
        let mut all = |pod: &Value, registered: &[Arc<RegisteredWorkload>]| {
            let all = converter.convert(&topology(std::slice::from_ref(pod)).workloads, registered);
            Vec::from_iter(all.iter().map(|one| format!("{} {:?}", one.id, one.sidecar)))
        };
        let mut pod = reviews_pod("10.0.0.1", "True");
        assert_eq!(all(&pod, &[]), ["reviews-1.shop Absent"]);
        for id in ["reviews-1", "reviews-1.shop"] {
            assert_eq!(all(&pod, &[Arc::new(registered(id, EndpointState::Ready))]), [format!("{id} Registered")]);
        }
        pod["metadata"]["labels"][INJECTED_LABEL] = "1.0".into();
        assert_eq!(all(&pod, &[]), ["reviews-1.shop Unregistered"]);
    }

    /// Returns the pods of a cluster with one ready pod, which has a value of the label for ambient mode.
    fn labelled(mode: &str, has_gate: bool) -> Arc<Workloads> {
        let mut pod = reviews_pod("10.0.0.1", "True");
        pod["metadata"]["uid"] = "0a".into();
        pod["metadata"]["labels"]["isthmus.dev/dataplane-mode"] = mode.into();
        pod["spec"]["nodeName"] = "n1".into();
        pod["spec"]["initContainers"] =
            json!(Vec::from_iter(has_gate.then(|| json!({"name": "isthmus-wait", "args": ["wait", "--ambient"]}))));
        ambient_topology(&[pod]).workloads
    }

    #[test]
    fn an_ambient_pod_is_called_in_plaintext_until_it_registers_only_if_it_ran_outside_the_mesh() {
        use SidecarState::{Absent, Registered, Unregistered};
        let proxy = [Arc::new(registered("reviews-1.shop", EndpointState::Ready))];
        assert_eq!(Converter::default().convert(&labelled("ambient", false), &[])[0].sidecar, Absent);
        let mut converter = Converter::default();
        for (mode, registrations, expected) in [
            ("ambient", &[][..], Unregistered),
            ("none", &[][..], Absent),
            ("ambient", &[][..], Absent),
            ("ambient", &[][..], Absent),
            ("ambient", &proxy[..], Registered),
            ("ambient", &[][..], Unregistered),
        ] {
            assert_eq!(converter.convert(&labelled(mode, true), registrations)[0].sidecar, expected);
        }
    }

    #[test]
    fn a_pod_without_a_gate_is_not_called_in_plaintext_while_its_proxy_is_away() {
        let mut converter = Converter::default();
        let pods = labelled("ambient", false);
        converter.convert(&pods, &[Arc::new(registered("reviews-1.shop", EndpointState::Ready))]);
        assert_eq!(converter.convert(&pods, &[])[0].sidecar, SidecarState::Unregistered);
        assert_eq!(converter.convert(&labelled("none", false), &[])[0].sidecar, SidecarState::Absent);
    }

    #[test]
    fn a_withdrawn_pod_is_called_in_plaintext_until_it_registers_again_although_it_counts_as_ambient() {
        use SidecarState::{Absent, Registered, Unregistered};
        let proxy = [Arc::new(registered("reviews-1.shop", EndpointState::Ready))];
        for has_gate in [false, true] {
            let pods = labelled("ambient", has_gate);
            let mut converter = Converter::default();
            let pod = converter.convert(&pods, &proxy)[0].key();

            converter.unregistered.withdraw(pod.clone());
            assert_eq!(converter.convert(&pods, &[])[0].sidecar, Absent);
            assert_eq!(converter.convert(&pods, &proxy)[0].sidecar, Registered);
            assert_eq!(converter.convert(&pods, &[])[0].sidecar, Unregistered, "its proxy is only away");

            // Another generation of the proxy still registers the pod, so the withdrawal has no effect later.
            converter.convert(&pods, &proxy);
            converter.unregistered.withdraw(pod);
            assert_eq!(converter.convert(&pods, &proxy)[0].sidecar, Registered);
            assert_eq!(converter.convert(&pods, &[])[0].sidecar, Unregistered);
        }
    }

    #[test]
    fn a_pod_is_of_istio_only_beside_an_istio_and_unless_it_is_of_this_mesh() {
        use SidecarState::{Absent, Istio, Unregistered};
        for (knows_istio, is_injected, expected) in
            [(false, false, Absent), (true, false, Istio), (true, true, Unregistered)]
        {
            let mut pod = reviews_pod("10.0.0.1", "True");
            pod["metadata"]["labels"] = json!({"security.istio.io/tlsMode": "istio"});
            if is_injected {
                pod["metadata"]["labels"][INJECTED_LABEL] = "0.3.0".into();
            }
            let mut converter = Converter::default();
            converter.unregistered.knows_istio = knows_istio;
            let workload = converter.convert(&topology(&[pod]).workloads, &[]).remove(0);
            assert_eq!(workload.sidecar, expected);
            assert_eq!(workload.pod.as_ref().unwrap().istio.is_some(), expected == Istio);
        }
    }

    #[test]
    fn an_ambient_pod_is_awaited_after_a_start_also_without_a_gate() {
        let proxy = [Arc::new(registered("reviews-1.shop", EndpointState::Ready))];
        assert!(!have_all_ready_pods_registered(&Endpoints::default(), &labelled("ambient", false)));
        assert!(have_all_ready_pods_registered(&endpoints(&proxy), &labelled("ambient", false)));
        assert!(have_all_ready_pods_registered(&Endpoints::default(), &labelled("none", true)));
    }

    #[test]
    fn a_pod_has_its_hostname_and_addresses_with_and_without_a_registration() {
        let mut pod = reviews_pod("10.0.0.1", "True");
        pod["spec"]["hostname"] = "reviews-1".into();
        pod["spec"]["subdomain"] = "reviews".into();
        pod["spec"]["containers"] = json!([{"ports": [{"name": "dns", "containerPort": 53, "protocol": "UDP"}]}]);
        pod["status"]["podIPs"] = json!([{"ip": "10.0.0.1"}, {"ip": "fd00::1"}]);
        let expected = PodDetails {
            hostname: Some("reviews-1".parse().unwrap()),
            subdomain: "reviews".into(),
            addresses: vec!["10.0.0.1".parse().unwrap(), "fd00::1".parse().unwrap()],
            udp_ports: [("dns".into(), 53)].into(),
            ..PodDetails::default()
        };
        let pods = topology(&[pod]).workloads;
        for registered in [vec![], vec![Arc::new(registered("reviews-1", EndpointState::Ready))]] {
            assert_eq!(Converter::default().convert(&pods, &registered)[0].pod.as_ref(), Some(&expected));
        }
    }

    #[test]
    fn the_cluster_proxy_is_awaited_and_has_the_readiness_of_its_pod_although_it_is_not_injected() {
        let pods = |ready| {
            let mut pod = reviews_pod("10.0.0.1", ready);
            pod["metadata"]["namespace"] = SYSTEM_NAMESPACE.into();
            pod["spec"]["serviceAccountName"] = cluster_proxy::SERVICE_ACCOUNT.into();
            topology(&[pod]).workloads
        };
        let identity = "spiffe://east.mesh.test/ns/isthmus-system/sa/cluster-proxy".parse().unwrap();
        let proxy = [Arc::new(RegisteredWorkload { identity, ..registered("reviews-1", EndpointState::Ready) })];
        let mut converter = Converter::default();
        assert_eq!(converter.convert(&pods("True"), &[])[0].sidecar, SidecarState::Unregistered);
        assert!(!have_all_ready_pods_registered(&Endpoints::default(), &pods("True")));
        assert!(have_all_ready_pods_registered(&endpoints(&proxy), &pods("True")));
        for (ready, state) in [("True", EndpointState::Ready), ("False", EndpointState::Unready)] {
            let all = converter.convert(&pods(ready), &proxy);
            assert_eq!(
                Vec::from_iter(all.iter().map(|one| (one.sidecar, one.state))),
                [(SidecarState::Registered, state)]
            );
        }
    }

    proptest::proptest! {
        /// Names and addresses are few, so that pods replace each other and share addresses.
        #[test]
        fn converting_the_changes_equals_converting_everything(
            steps in proptest::collection::vec((0..5u8, 0..3u8, 0..2usize, 1..4u8), 1..40),
        ) {
            let mut cache = Cache::default();
            let mut topology = Topology::default();
            let mut sidecars = BTreeMap::new();
            let mut converter = Converter::default();
            for (action, name, namespace, host) in steps {
                let namespace = ["shop", "bank"][namespace];
                let mut pod = reviews_pod(&format!("10.0.0.{host}"), "True");
                pod["metadata"]["name"] = format!("p{name}").into();
                pod["metadata"]["namespace"] = namespace.into();
                let pod = WatchedObject::parse(Kind::Pod, serde_json::from_value(pod).unwrap()).unwrap();
                let id = if action == 2 { format!("p{name}") } else { format!("p{name}.{namespace}") };
                let sidecar = RegisteredWorkload {
                    identity: format!("spiffe://east.mesh.test/ns/{namespace}/sa/reviews").parse().unwrap(),
                    inbound: ([10, 0, 0, host], 15006).into(),
                    ..registered(&id, EndpointState::Ready)
                };
                match action {
                    0 => _ = cache.handle_event(ObjectEvent::Applied(Kind::Pod, Box::new(pod))),
                    1 => _ = cache.handle_event(ObjectEvent::Deleted(Kind::Pod, pod.key)),
                    2 | 3 => _ = sidecars.insert(name, Arc::new(sidecar)),
                    _ => _ = sidecars.remove(&name),
                }
                topology = topology.next(&cache, SYSTEM_NAMESPACE);
                let all: Vec<_> = sidecars.values().cloned().collect();
                let expected = Converter::default().convert(&topology.workloads, &all);
                proptest::prop_assert_eq!(converter.convert(&topology.workloads, &all), expected);
            }
        }
    }

    #[test]
    fn workloads_follow_changes_of_pods_and_registrations_and_the_others_stay_the_same_allocation() {
        use EndpointState::{Draining, Ready, Unready};
        let (mut cache, mut topology, mut converter) =
            (Cache::default(), Topology::default(), RegisteredWorkloads::default());
        let mut convert = |pods: &[(&str, &str)], registered: &[Arc<RegisteredWorkload>]| {
            let parse = |(name, ready): &(&str, &str)| {
                let mut pod = reviews_pod("10.0.0.1", ready);
                pod["metadata"]["name"] = (*name).into();
                WatchedObject::parse(Kind::Pod, serde_json::from_value(pod).unwrap()).unwrap()
            };
            cache.handle_event(ObjectEvent::Listed(Kind::Pod, pods.iter().map(parse).collect()));
            topology = topology.next(&cache, "isthmus-system");
            assert_eq!(topology, Topology::from_cache(&cache, "isthmus-system"));
            Vec::from_iter(converter.convert(&endpoints(registered), Some(&topology.workloads)).iter().cloned())
        };
        let states = |all: &[Arc<isthmus_config::compile::Workload>]| Vec::from_iter(all.iter().map(|one| one.state));
        let mut sidecars = ["a", "b", "c"].map(|name| Arc::new(registered(name, Ready)));
        let first = convert(&[("a", "True"), ("c", "True")], &sidecars);
        let second = convert(&[("a", "False"), ("b", "True"), ("c", "True")], &sidecars);
        assert_eq!((states(&first), states(&second)), (vec![Ready, Ready], vec![Unready, Ready, Ready]));
        sidecars[1] = Arc::new(registered("b", Draining));
        let third = convert(&[("a", "False"), ("b", "True"), ("c", "True")], &sidecars[1..]);
        assert_eq!(states(&third), [Draining, Ready]);
        assert!(Arc::ptr_eq(&first[1], &third[1]));
        assert_eq!(convert(&[], &sidecars), []);
    }

    #[test]
    fn an_endpoint_without_its_pod_is_removed() {
        assert_eq!(endpoint("reviews-1", EndpointState::Ready, &[]), None, "it was deleted");
        let recreated = [reviews_pod("10.0.0.2", "True")];
        assert_eq!(endpoint("reviews-1", EndpointState::Ready, &recreated), None, "another pod has its name");
        let mut other = reviews_pod("10.0.0.1", "True");
        other["spec"]["serviceAccountName"] = "thief".into();
        assert_eq!(endpoint("reviews-1", EndpointState::Ready, &[other]), None, "another identity has its address");
    }
}
