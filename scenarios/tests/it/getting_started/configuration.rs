//! Configuration files take effect when they are edited. Hosts, weights, subsets and timeouts apply across clusters.

use isthmus_client::admin;

use crate::{
    getting_started::{TIMEOUT, protocols::open_websocket},
    support::{
        RunningMesh, eventually,
        load::{Client, Sample, count_by, get},
        url,
    },
};

pub async fn edited_files_take_effect_and_invalid_ones_are_rejected(mesh: &RunningMesh) {
    let config = mesh.state.config_dir(&mesh.cluster("us-east").name);
    let file = config.join("late.yaml");
    let service = "apiVersion: v1\nkind: Service\nmetadata:\n  name: late\n  namespace: bookinfo\nspec:\n  selector:\n    app: reviews\n  ports:\n    - name: http\n      port: 9080\n";
    std::fs::write(&file, service).expect("the file is written");
    let url = "http://late.bookinfo.svc.cluster.local:9080/reviews/0";
    wait_for_response(mesh, "us-east", url, "the new service responds", |response| response.status == 200).await;
    std::fs::write(&file, service.replace("port: 9080", "port: ninety")).expect("the file is written");
    eventually("the error has file, line, field and reason", TIMEOUT, || async {
        let files = admin::get_json(mesh.control("us-east"), "/api/config").await?;
        let row = files.as_array().and_then(|rows| rows.iter().find(|row| row["file"] == "late.yaml").cloned());
        let error = row.as_ref().map(|row| row["errors"][0].clone()).unwrap_or_default();
        anyhow::ensure!(error["line"] == 11 && error["field"] == "spec.ports[0].port", "{files}");
        anyhow::ensure!(
            error["reason"].as_str().is_some_and(|reason| reason.contains("\"port: ninety\" is not a whole number")),
            "{files}"
        );
        anyhow::ensure!(row.is_some_and(|row| row["in_force"] == true), "{files}");
        Ok(())
    })
    .await;
    assert_eq!(
        get(mesh.client_proxy("us-east"), url).await.expect("the last valid configuration is still used").status,
        200
    );
    std::fs::remove_file(&file).expect("the file is removed");
    wait_for_response(mesh, "us-east", url, "the service is removed", |response| response.status == 404).await;
}

/// Each version of reviews runs in one cluster: v1 in us-east, v2 in us-west, v3 in eu-west.
pub async fn rules_work_across_clusters(mesh: &RunningMesh) {
    subsets_of_other_clusters_are_used(mesh).await;
    weights_apply_across_clusters(mesh).await;
    requests_are_routed_to_another_service(mesh).await;
    timeouts_apply_across_clusters(mesh).await;
    websockets_follow_the_rules(mesh).await;
    every_proxy_acknowledges_its_configuration(mesh).await;
}

async fn subsets_of_other_clusters_are_used(mesh: &RunningMesh) {
    let reviews = url("reviews", "/reviews/0");
    let command = tokio::process::Command::new("curl")
        .args([
            "-sS",
            "--max-time",
            "20",
            "-x",
            &mesh.client_proxy("us-east").to_string(),
            "-H",
            "end-user: jason",
            &reviews,
        ])
        .output()
        .await
        .expect("curl is installed");
    let output = String::from_utf8_lossy(&command.stdout);
    assert!(output.contains("\"podname\":\"reviews-v2-b\"") && output.contains("us-west"), "{output}");
}

async fn weights_apply_across_clusters(mesh: &RunningMesh) {
    let file = mesh.state.config_dir(&mesh.cluster("us-east").name).join("reviews-routes.yaml");
    let before = std::fs::read_to_string(&file).expect("the demo's rules");
    let (rules, _) = before.split_once("  http:\n").expect("its routes");
    let destination = |subset: &str| {
        format!(
            "        - destination:\n            host: reviews.bookinfo.svc.clusterset.local\n            subset: {subset}\n          weight: 50\n"
        )
    };
    std::fs::write(&file, format!("{rules}  http:\n    - route:\n{}{}", destination("v2"), destination("v3")))
        .expect("written");
    let reviews = url("reviews", "/reviews/0");
    wait_for_response(mesh, "us-east", &reviews, "the weights take effect", |response| response.cluster != "us-east")
        .await;
    let client = Client::new(mesh.client_proxy("us-east"));
    let mut samples = vec![];
    for _ in 0..200 {
        samples.push(client.get(&reviews).await.expect("reviews responds"));
    }
    let counts = count_by(&samples, |sample| &sample.workload);
    assert_eq!(counts.keys().copied().collect::<Vec<_>>(), ["reviews-v2-b", "reviews-v3-a"], "{counts:?}");
    // Five standard deviations of 200 coin tosses.
    assert!(counts.values().all(|count| (65..=135).contains(count)), "{counts:?}");
    std::fs::write(&file, before).expect("written");
    wait_for_response(mesh, "us-east", &reviews, "the original rules take effect", |response| {
        response.cluster == "us-east"
    })
    .await;
}

fn rule(host: &str, http: &str) -> String {
    format!(
        "apiVersion: networking.istio.io/v1\nkind: VirtualService\nmetadata:\n  name: test-{host}\n  namespace: bookinfo\nspec:\n  hosts:\n    - {host}.bookinfo.svc.clusterset.local\n  http:\n{http}"
    )
}

async fn requests_are_routed_to_another_service(mesh: &RunningMesh) {
    let file = mesh.state.config_dir(&mesh.cluster("us-east").name).join("test.yaml");
    let route = "    - route:\n        - destination:\n            host: details.bookinfo.svc.clusterset.local\n";
    std::fs::write(&file, rule("ratings", route)).expect("written");
    let is_details = |response: &Sample| response.status == 200 && response.workload.starts_with("details-");
    wait_for_response(
        mesh,
        "us-east",
        &url("ratings", "/details/0"),
        "details answers requests for ratings",
        is_details,
    )
    .await;
    std::fs::remove_file(&file).expect("removed");
    let is_ratings = |response: &Sample| response.status == 200 && response.workload.starts_with("ratings-");
    wait_for_response(mesh, "us-east", &url("ratings", "/ratings/0"), "ratings responds again", is_ratings).await;
}

/// us-west has no echo service.
async fn timeouts_apply_across_clusters(mesh: &RunningMesh) {
    let file = mesh.state.config_dir(&mesh.cluster("us-west").name).join("test.yaml");
    let route = "    - route:\n        - destination:\n            host: echo.bookinfo.svc.clusterset.local\n      timeout: 300ms\n";
    std::fs::write(&file, rule("echo", route)).expect("written");
    let is_timeout = |response: &Sample| response.status == 504 && response.error.contains("(UT)");
    wait_for_response(mesh, "us-west", &url("echo", "/delay/10000"), "the timeout takes effect", is_timeout).await;
    eventually("a timeout counts for the workload that did not respond", TIMEOUT, || async {
        get(mesh.client_proxy("us-west"), &url("echo", "/delay/10000")).await?;
        let metrics = mesh.metrics("us-west", "curl").await;
        let is_counted =
            |line: &str| line.contains("response_flags=\"UT\"") && line.contains("destination_workload=\"echo-");
        anyhow::ensure!(metrics.lines().any(is_counted), "it does not");
        Ok(())
    })
    .await;
    std::fs::remove_file(&file).expect("removed");
    wait_for_response(mesh, "us-west", &url("echo", "/delay/400"), "the timeout is removed", |response| {
        response.status == 200
    })
    .await;
}

/// Version 2 of echo runs only in eu-west; version 1 runs there and in us-east.
async fn websockets_follow_the_rules(mesh: &RunningMesh) {
    let file = mesh.state.config_dir(&mesh.cluster("us-west").name).join("test.yaml");
    let host = "echo.bookinfo.svc.clusterset.local";
    let subset = format!(
        "---\napiVersion: networking.istio.io/v1\nkind: DestinationRule\nmetadata:\n  name: echo\n  namespace: bookinfo\nspec:\n  host: {host}\n  subsets:\n    - name: second\n      labels:\n        version: v2\n"
    );
    let route = format!("    - route:\n        - destination:\n            host: {host}\n            subset: second\n");
    std::fs::write(&file, rule("echo", &route) + &subset).expect("written");
    let is_second_version =
        |response: &Sample| response.error.is_empty() && response.status == 200 && response.workload == "echo-v2-b";
    let client = Client::new(mesh.client_proxy("us-west"));
    eventually("eight requests in a row reach the second version", TIMEOUT, || async {
        for _ in 0..8 {
            let response = client.get(&url("echo", "/status/200")).await?;
            anyhow::ensure!(is_second_version(&response), "{response:?}");
        }
        Ok(())
    })
    .await;
    let address = mesh.service_address("us-west", "echo").await;
    for _ in 0..8 {
        let stream = tokio::net::TcpStream::connect(address).await.expect("the sidecar listens for the service");
        let (mut socket, received) = open_websocket(stream).await;
        assert_eq!(received["workload"], "echo-v2-b", "{received}");
        socket.close(None).await.expect("the connection is open");
    }
    std::fs::remove_file(&file).expect("removed");
}

async fn every_proxy_acknowledges_its_configuration(mesh: &RunningMesh) {
    for cluster in ["us-east", "us-west", "eu-west"] {
        eventually(&format!("every proxy of {cluster} acknowledges"), TIMEOUT, || async {
            let proxies = admin::get_json(mesh.control(cluster), "/api/proxies").await?;
            let all = proxies.as_array().cloned().unwrap_or_default();
            anyhow::ensure!(all.len() == 6, "five sidecars and a gateway: {proxies}");
            for proxy in all {
                let is_acknowledged =
                    proxy["connected"] == true && proxy["sent"] == proxy["acked"] && proxy["sent"].as_u64() > Some(0);
                anyhow::ensure!(
                    is_acknowledged && proxy["refusals"].as_object().is_some_and(|all| all.is_empty()),
                    "{proxy}"
                );
            }
            Ok(())
        })
        .await;
    }
}

/// Waits until a response is as expected.
async fn wait_for_response(
    mesh: &RunningMesh,
    cluster: &str,
    url: &str,
    description: &str,
    is_expected: impl Fn(&Sample) -> bool,
) {
    eventually(description, TIMEOUT, || async {
        let response = get(mesh.client_proxy(cluster), url).await?;
        anyhow::ensure!(is_expected(&response), "{response:?}");
        Ok(())
    })
    .await;
}
