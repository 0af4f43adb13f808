//! Tests of the writers against an API server in memory, in virtual time.

use isthmus_runtime::drain::DrainTrigger;
use serde_json::{Value, json};

use super::{
    fixtures::{address, cluster_set_ip, headless, imports, settings},
    mock_api_server::{MockApiServer, State},
    *,
};

const CART: &str = "serviceimports/shop/cart";

/// The writers of one replica.
struct Replica {
    imports: watch::Sender<Option<Imports>>,
    leader_status: watch::Sender<LeaderStatus>,
    _trigger: DrainTrigger,
}

impl Replica {
    fn lead(server: &MockApiServer, max_services: Option<usize>, first: Option<Imports>) -> Self {
        let imports = watch::Sender::new(first);
        let leader_status = watch::Sender::new(LeaderStatus::Leader);
        let (trigger, drain) = Drain::pair();
        tokio::spawn(run(
            server.client(),
            settings(max_services),
            imports.subscribe(),
            leader_status.subscribe(),
            drain,
        ));
        Self { imports, leader_status, _trigger: trigger }
    }
}

fn ready<'a>(state: &'a State, import: &str) -> &'a Value {
    &state.object(import)["status"]["conditions"][0]
}

fn says(condition: &Value, text: &str) -> bool {
    condition["message"].as_str().is_some_and(|message| message.contains(text))
}

#[tokio::test(start_paused = true)]
async fn an_import_gets_its_objects_changes_its_type_and_loses_them() {
    let server = MockApiServer::new();
    let all = imports([("shop/cart", cluster_set_ip()), ("absent/cart", cluster_set_ip())]);
    let replica = Replica::lead(&server, None, Some(all));
    assert_eq!(server.settle(&mut 0).await.len(), 3, "the import, its slice and its status, once each");
    {
        let state = server.0.borrow();
        let import = state.object(CART);
        assert_eq!(import["apiVersion"], "multicluster.x-k8s.io/v1beta1");
        assert_eq!(import["metadata"]["ownerReferences"][0]["uid"], "5c");
        assert_eq!(import["status"]["clusters"], json!([{ "cluster": "west" }]));
        assert_eq!(import["status"]["endpointSliceObjects"], "Present");
        assert_eq!(ready(&state, CART)["status"], "True");
        assert_eq!(
            state.all("endpointslices/shop/")[0]["metadata"]["ownerReferences"][0]["uid"],
            import["metadata"]["uid"]
        );
    }
    replica.imports.send_replace(Some(imports([("shop/cart", headless(2))])));
    server.until(|state| state.all("endpointslices/")[0]["endpoints"][1]["hostname"] == "db-1").await;
    assert_eq!(server.0.borrow().object(CART)["spec"]["ips"], json!([]));
    replica.imports.send_replace(Some(Imports::default()));
    server.until(|state| state.objects.is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_changes_costs_one_write() {
    let server = MockApiServer::new();
    let replica =
        Replica::lead(&server, None, Some(imports([("shop/db", headless(50)), ("shop/other", headless(50))])));
    let mut seen = 0;
    server.settle(&mut seen).await;
    replica.imports.send_replace(Some(imports([("shop/db", headless(49)), ("shop/other", headless(50))])));
    let writes = server.settle(&mut seen).await;
    assert!(matches!(&writes[..], [one] if one.starts_with("PATCH endpointslices/shop/db-west-")), "{writes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_full_namespace_is_reported_and_retried_and_holds_up_no_other() {
    let server = MockApiServer::new();
    server.0.send_modify(|state| state.full = ["endpointslices/full/".to_owned()].into());
    let _replica =
        Replica::lead(&server, None, Some(imports(["full/cart", "shop/cart"].map(|name| (name, cluster_set_ip())))));
    let refused = "serviceimports/full/cart";
    server.until(|state| says(ready(state, refused), "exceeded quota") && ready(state, CART)["status"] == "True").await;
    assert_eq!(server.0.borrow().object(refused)["status"]["endpointSliceObjects"], "Absent");
    server.0.send_modify(|state| state.full.clear());
    server.until(|state| ready(state, refused)["status"] == "True").await;
}

#[tokio::test(start_paused = true)]
async fn objects_that_others_delete_or_change_are_written_again() {
    let server = MockApiServer::new();
    let _replica = Replica::lead(&server, None, Some(imports([("shop/cart", cluster_set_ip())])));
    server.until(|state| ready(state, CART)["status"] == "True").await;
    server.0.send_modify(|state| {
        state.objects.retain(|key, _| key == CART);
        let import = state.objects.get_mut(CART).unwrap();
        import["spec"]["ips"] = json!([]);
        import["metadata"]["resourceVersion"] = json!("edited");
    });
    server.until(|state| state.objects.len() == 2 && state.object(CART)["spec"]["ips"] == json!(["242.0.0.17"])).await;
}

#[tokio::test(start_paused = true)]
async fn a_service_of_the_proxy_that_others_delete_is_written_again_without_a_list() {
    let server = MockApiServer::new();
    let _replica = Replica::lead(&server, Some(10), Some(imports([("shop/cart", cluster_set_ip())])));
    let mut seen = 0;
    server.settle(&mut seen).await;
    let lists = server.0.borrow().lists;
    assert!(server.settle(&mut seen).await.is_empty());
    server.0.send_modify(|state| state.objects.retain(|key, _| !key.starts_with("services/")));
    let writes = server.settle(&mut seen).await;
    assert!(matches!(&writes[..], [one] if one.starts_with("PATCH services/")), "{writes:?}");
    assert_eq!(server.0.borrow().lists, lists);
}

#[tokio::test(start_paused = true)]
async fn an_older_crd_gets_the_fields_that_it_has() {
    let server = MockApiServer::new();
    server.0.send_modify(|state| {
        state.version = "v1alpha1";
        let spec = json!({ "properties": { "type": {}, "ips": {} } });
        state.schema = json!({ "properties": { "spec": spec, "status": { "properties": { "clusters": {} } } } });
    });
    let _replica = Replica::lead(&server, None, Some(imports([("shop/cart", cluster_set_ip())])));
    server.until(|state| state.object(CART)["status"] == json!({ "clusters": [{ "cluster": "west" }] })).await;
    assert_eq!(server.0.borrow().object(CART)["spec"], json!({ "type": "ClusterSetIP", "ips": ["242.0.0.17"] }));
}

#[tokio::test(start_paused = true)]
async fn an_import_is_pending_until_the_service_of_the_proxy_has_an_address() {
    let server = MockApiServer::new();
    server.0.send_modify(|state| state.full = ["services/".to_owned()].into());
    let replica = Replica::lead(&server, Some(10), Some(imports([("shop/cart", cluster_set_ip())])));
    server.until(|state| says(ready(state, CART), "exceeded quota")).await;
    server.0.send_modify(|state| state.full.clear());
    server.until(|state| says(ready(state, CART), "no address until")).await;
    {
        let state = server.0.borrow();
        let service = state.all("services/isthmus-system/import-cart-")[0];
        assert_eq!(service["spec"]["selector"]["app.kubernetes.io/component"], "cluster-proxy");
        assert_eq!(service["metadata"]["ownerReferences"][0]["uid"], "5c");
        assert_eq!(state.object(CART)["spec"]["ips"], json!([]));
    }
    let mut import = cluster_set_ip();
    import.proxy_ips = vec![address("10.96.0.9")];
    replica.imports.send_replace(Some(imports([("shop/cart", import)])));
    server.until(|state| ready(state, CART)["status"] == "True").await;
    assert_eq!(server.0.borrow().object(CART)["spec"]["ips"], json!(["10.96.0.9"]));
}

#[tokio::test(start_paused = true)]
async fn only_a_leader_that_knows_the_imports_deletes_what_an_earlier_leader_wrote() {
    let server = MockApiServer::new();
    let mut seen = 0;
    let earlier = Replica::lead(&server, Some(10), Some(imports([("shop/db", headless(2))])));
    server.settle(&mut seen).await;
    assert_eq!(server.0.borrow().all("services/").len(), 2);
    earlier.leader_status.send_replace(LeaderStatus::Follower);
    earlier.imports.send_replace(Some(Imports::default()));
    let later = Replica::lead(&server, None, None);
    assert!(server.settle(&mut seen).await.is_empty());
    later.imports.send_replace(Some(Imports::default()));
    server.until(|state| state.objects.is_empty()).await;
}
