//! Tests the rules that the node agent writes into a pod's network namespace, with the real gate.

use std::{
    fs::File,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    os::fd::AsFd,
    process::Stdio,
};

use isthmus_capture::{Backend, Ensured, Settings};
use isthmus_mesh::model::node_pod::Gate;
use isthmus_node::{
    namespace::{CaptureError, Namespaces, Outcome},
    procfs::Procfs,
};
use rustix::thread::move_into_link_name_space;

use crate::capture::network::{Pod, ROOT, SIDECAR, TestNetwork, assert_requirements};

const OUTSIDE: &str = "198.51.100.9";
const WAIT: [&str; 2] = [env!("CARGO_BIN_EXE_isthmus"), "wait"];

/// A pod, a host outside the mesh with HTTP on the ports 80 and 8080, and the agent of the pod's node.
struct TestSetup {
    network: TestNetwork,
    pod: Pod,
    agent: Namespaces,
}

impl TestSetup {
    fn new() -> Self {
        assert_requirements();
        let mut network = TestNetwork::new();
        let pod = network.pod("a", "10.71.0.11", "fd71::11");
        let outside = network.pod("out", OUTSIDE, "fd72::9");
        network.start_application(&outside, "out", "80", &[]);
        network.start_application(&outside, "other", "8080", &[]);
        let processes = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(processes.path().join("1/ns")).unwrap();
        std::os::unix::fs::symlink(namespace_path(&network.node), processes.path().join("1/ns/net")).unwrap();
        let agent = Namespaces::new(Procfs::open(processes.path().to_owned()).unwrap());
        Self { network, pod, agent }
    }

    async fn capture(&self, pod: &Pod, options: &[&str]) -> Result<Outcome, CaptureError> {
        let options = options.iter().map(ToString::to_string).collect();
        self.agent.capture(File::open(namespace_path(pod)).unwrap(), Gate { options, ..Gate::default() }).await
    }

    /// Without a sidecar, a captured connection is refused.
    fn is_captured(&self, pod: &Pod, port: u16) -> bool {
        pod.get(&format!("http://{OUTSIDE}:{port}/")).is_err()
    }

    fn in_pod<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let enter_and_work = || {
            move_into_link_name_space(File::open(namespace_path(&self.pod)).unwrap().as_fd(), None).unwrap();
            work()
        };
        std::thread::scope(|scope| scope.spawn(enter_and_work).join().unwrap())
    }
}

fn namespace_path(pod: &Pod) -> String {
    format!("/run/netns/{}", pod.name)
}

#[tokio::test]
async fn the_gate_opens_only_for_the_rules_of_the_agent() {
    let setup = TestSetup::new();
    let mut gate = setup.pod.command(SIDECAR, &WAIT).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(gate.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().starts_with("waiting for the node agent"));
    assert!(!setup.is_captured(&setup.pod, 80));

    assert_eq!(setup.capture(&setup.pod, &["--exclude-outbound-ports=8080"]).await.unwrap(), Outcome::Captured);
    assert_eq!(lines.last().unwrap(), "captured by the node agent");
    assert!(gate.wait().unwrap().success());
    assert_eq!([80, 8080].map(|port| setup.is_captured(&setup.pod, port)), [true, false]);
    assert!(setup.pod.run_ok(ROOT, &["ip", "-6", "addr", "show", "lo"]).contains("::6/128"));
}

#[tokio::test]
async fn rules_that_are_deleted_changed_or_switched_off_are_written_again() {
    let setup = TestSetup::new();
    setup.capture(&setup.pod, &[]).await.unwrap();
    for damage in [
        "flush ruleset",
        "flush chain inet isthmus outbound",
        "insert rule inet isthmus outbound return",
        "insert rule inet isthmus outbound accept",
        "add table inet isthmus { flags dormant; }",
    ] {
        assert_eq!(setup.capture(&setup.pod, &[]).await.unwrap(), Outcome::WasActive, "before {damage}");
        setup.pod.run_ok(ROOT, &["nft", damage]);
        assert!(!setup.is_captured(&setup.pod, 80), "{damage}");
        assert_eq!(setup.capture(&setup.pod, &[]).await.unwrap(), Outcome::Captured, "{damage}");
        assert!(setup.is_captured(&setup.pod, 80), "{damage}");
    }
}

#[tokio::test]
async fn a_redirected_connection_survives_new_rules() {
    let mut setup = TestSetup::new();
    setup.network.start_application(&setup.pod, "sidecar", "9080", &["15001"]);
    setup.capture(&setup.pod, &[]).await.unwrap();
    let mut stream = setup.in_pod(|| TcpStream::connect((OUTSIDE, 2525)).unwrap());
    let mut lines = BufReader::new(stream.try_clone().unwrap()).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().contains("sidecar"));
    assert_eq!(setup.capture(&setup.pod, &["--exclude-outbound-ports=1"]).await.unwrap(), Outcome::Captured);
    stream.write_all(b"ping\n").unwrap();
    assert!(lines.next().unwrap().contains("ping"));
}

#[tokio::test]
async fn a_pod_whose_sidecar_runs_is_repaired_and_its_application_keeps_the_port_of_the_gate() {
    let mut setup = TestSetup::new();
    setup.network.start_application(&setup.pod, "sidecar", "15021", &[]);
    setup.network.start_application(&setup.pod, "application", "15002", &[]);
    assert_eq!(setup.capture(&setup.pod, &[]).await.unwrap(), Outcome::Repaired);
    assert!(setup.pod.get("http://127.0.0.1:15002/").unwrap().starts_with("application"));
    setup.pod.run_ok(SIDECAR, &WAIT);
}

#[test]
fn the_rules_of_iptables_open_the_gate_and_are_checked_too() {
    let setup = TestSetup::new();
    let settings = Settings { opens_gate: true, ..Settings::default() };
    setup.in_pod(|| isthmus_capture::apply(&settings, Backend::Iptables)).unwrap();
    setup.pod.run_ok(SIDECAR, &WAIT);
    assert_eq!(setup.in_pod(|| isthmus_capture::ensure(&settings)).unwrap(), Ensured::WasActive);
    setup.pod.run_ok(ROOT, &["ip6tables-legacy", "-t", "nat", "-F", "ISTHMUS_INBOUND"]);
    assert_eq!(setup.in_pod(|| isthmus_capture::ensure(&settings)).unwrap(), Ensured::Applied);
}

#[tokio::test]
async fn the_network_of_the_node_and_invalid_options_get_no_rules() {
    let setup = TestSetup::new();
    let node = &setup.network.node;
    assert!(matches!(setup.capture(node, &[]).await, Err(CaptureError::HostNetwork)));
    let error = setup.capture(&setup.pod, &["--exclude-inbound-ports=http"]).await.unwrap_err().to_string();
    assert!(error.contains("\"http\" is invalid"), "{error}");
    assert!(!setup.is_captured(node, 80) && !setup.is_captured(&setup.pod, 80));
}
