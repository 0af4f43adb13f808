//! The forms of earlier releases, as programs of those releases use them.

#![allow(deprecated)]

use std::{collections::BTreeMap, time::Duration};

use isthmus_mesh::interception::InterceptionMode;
use isthmus_proxy::{Config, Error, Options, pod};
use isthmus_runtime::drain::Drain;
use tokio::{net::TcpListener, time::timeout};

use crate::support::{Cluster, PORT, TIMEOUT, resources, yaml::claim_numbers};

const FILE: &str = "common: {mesh: mesh.local, cluster: a, locality: {region: a, zone: a}, name: db.shop, address: 127.1.1.1, state_dir: /s}
control: control:15012
namespace: shop
service_account: db
application: 127.1.1.1
";

fn file(more_keys: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("{FILE}{more_keys}")).unwrap();
    file
}

/// Returns the configuration of a sidecar that probes its application at this port.
fn probing(cluster: &Cluster, port: u16) -> Config {
    let keys = cluster.sidecar_config("details", "details", 0, resources(cluster, &[], vec![], vec![]));
    let config = serde_json::from_value(serde_json::to_value(keys).unwrap()).unwrap();
    // An application does not see a check of its port alone.
    Config { readiness_port: Some(port), probe_path: Some("/health".into()), ..config }
}

#[tokio::test]
async fn a_sidecar_runs_with_a_config_until_its_drain_closes() {
    let cluster = Cluster::new("east", claim_numbers());
    let application = TcpListener::bind((cluster.addresses.workload(0), 0)).await.unwrap();
    let config = probing(&cluster, application.local_addr().unwrap().port());
    let (trigger, drain) = Drain::pair();
    let running = tokio::spawn(isthmus_proxy::serve(config, drain));
    timeout(TIMEOUT, application.accept()).await.expect("the application is probed").unwrap();
    trigger.close("the test is over");
    timeout(TIMEOUT, running).await.unwrap().unwrap().unwrap();
}

#[tokio::test]
async fn options_lead_the_probe_to_another_port() {
    let cluster = Cluster::new("east", claim_numbers());
    let application = TcpListener::bind((cluster.addresses.workload(0), 0)).await.unwrap();
    let mut options = Options::default();
    options.application_port = Some(application.local_addr().unwrap().port());
    let (trigger, drain) = Drain::pair();
    tokio::spawn(isthmus_proxy::serve_with(probing(&cluster, PORT), options, drain));
    timeout(TIMEOUT, application.accept()).await.expect("the application is probed").unwrap();
    trigger.close("the test is over");
}

#[test]
fn the_functions_with_a_runtime_of_their_own_return_the_error_of_the_start() {
    // Its service account is not that of a cluster proxy, so it is refused before it opens any port.
    let config = Config::load(file("cluster_proxy: true\n").path()).unwrap();
    assert!(matches!(isthmus_proxy::run(config.clone()), Err(Error::InvalidClusterProxy)));
    assert!(matches!(isthmus_proxy::run_with(config, Options::default()), Err(Error::InvalidClusterProxy)));
}

#[test]
fn options_stand_among_the_other_keys_and_an_unknown_key_has_its_line() {
    let with_options = file("application_host: db.example\nprobe: 5432\nprobe_interval: 10s\n");
    let (config, options) = Options::load_with_config(with_options.path()).unwrap();
    assert_eq!((config.readiness_port, config.workload()), (Some(5432), "db"));
    assert_eq!(options.application_host.as_deref(), Some("db.example"));
    assert_eq!(options.probe_interval, Some(Duration::from_secs(10)));
    assert!(Config::load(with_options.path()).is_err(), "a Config alone has no options");

    let error = |keys| Options::load_with_config(file(keys).path()).unwrap_err().to_string();
    let unknown = error("colour: red\n");
    assert!(unknown.contains(":6:") && unknown.contains("colour"), "{unknown}");
    assert!(error("application_port: 80\n").contains("need the port of the application in probe"));
    assert!(error("probe_interval: 0s\n").contains("not a positive duration"));
}

#[test]
fn the_environment_of_a_pod_gives_a_config() {
    let environment = [
        ("POD_NAME", "details-7c9"),
        ("POD_NAMESPACE", "bookinfo"),
        ("POD_IP", "10.244.1.9"),
        ("SERVICE_ACCOUNT", "details"),
        ("ISTHMUS_MESH", "mesh.test"),
        ("ISTHMUS_CLUSTER", "us-east"),
        ("ISTHMUS_CONTROL", "control:15012"),
        ("ISTHMUS_TRUST_DOMAIN", "us-east.mesh.test"),
    ];
    let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let files = [(pod::TOKEN_PATH, "eyJ".to_owned()), (pod::ROOTS_PATH, "pem".to_owned())].into();
    let config = pod::parse_config(&environment, &files).unwrap();
    assert_eq!((config.workload(), config.namespace.as_str()), ("details-7c9", "bookinfo"));
    assert_eq!((config.capture, config.drain_deadline_seconds), (Some(InterceptionMode::Redirect), 25));
    assert_eq!(pod::parse_config(&environment, &BTreeMap::new()).unwrap_err().0.len(), 2);
}
