//! Tests the capture rules in a pod without a sidecar: captured connections are refused there, all others succeed.

use crate::capture::network::{NAMESERVERS, Pod, ROOT, SIDECAR, TestNetwork, assert_requirements};

const OUTSIDE_V4: &str = "198.51.100.9";
const OUTSIDE_V6: &str = "fd72::9";

/// A captured pod, and a host outside the mesh with HTTP on ports 80 and 8080 and a greeting server on 2525.
struct TestSetup {
    network: TestNetwork,
    pod: Pod,
}

impl TestSetup {
    fn new() -> Self {
        let mut network = TestNetwork::new();
        let pod = network.pod("a", "10.71.0.11", "fd71::11");
        let out = network.pod("out", OUTSIDE_V4, OUTSIDE_V6);
        network.start_application(&out, "out", "80", &["2525"]);
        network.start_application(&out, "other", "8080", &[]);
        network.start_application(&pod, "a", "9080", &["2525"]);
        network.start_dns_on(&pod, "127.0.0.1", &["name.test=192.0.2.9"]);
        network.start_dns(&["name.test=192.0.2.7"]);
        network.start_dns_on(&out, &[OUTSIDE_V4, OUTSIDE_V6].join(","), &["name.test=192.0.2.8"]);
        Self { network, pod }
    }

    /// Returns the destinations that this user cannot reach: their traffic is redirected to a port without a listener.
    fn captured(&self, user: (u32, u32)) -> Vec<&'static str> {
        let urls = [
            ("v4", format!("http://{OUTSIDE_V4}/")),
            ("v6", format!("http://[{OUTSIDE_V6}]/")),
            ("v4:8080", format!("http://{OUTSIDE_V4}:8080/")),
            ("v6:8080", format!("http://[{OUTSIDE_V6}]:8080/")),
            ("own", "http://10.71.0.11:9080/".into()),
            ("loopback", "http://127.0.0.1:9080/".into()),
            ("loopback6", "http://[::1]:9080/".into()),
        ];
        let captured = urls.iter().filter(|(_, url)| self.pod.get_as(user, url).is_err());
        let mut captured: Vec<_> = captured.map(|(name, _)| *name).collect();
        let dig = self.pod.run(user, &["dig", "+short", "+tries=1", "+timeout=10", "name.test"]);
        if !String::from_utf8_lossy(&dig.stdout).contains("192.0.2.7") {
            captured.push("dns");
        }
        captured
    }

    /// Returns the nameservers that do not answer over UDP. Over TCP, all connections are captured.
    fn captured_nameservers(&self) -> Vec<&'static str> {
        let is_captured = |server: &&str| {
            let query = ["dig", "+short", "+tries=1", "+timeout=10", &format!("@{server}"), "name.test"];
            !String::from_utf8_lossy(&self.pod.run(ROOT, &query).stdout).contains("192.0.2.")
        };
        NAMESERVERS.into_iter().chain([OUTSIDE_V4, OUTSIDE_V6]).filter(is_captured).collect()
    }

    /// Returns the ports of the pod that the node cannot reach.
    fn captured_inbound(&self) -> Vec<&'static str> {
        let addresses = [("v4", "10.71.0.11"), ("v6", "fd71::11")];
        let mut captured = vec![];
        for (family, address) in addresses {
            let host = if family == "v6" { format!("[{address}]") } else { address.to_owned() };
            if self.network.node.get(&format!("http://{host}:9080/")).is_err() {
                captured.push(if family == "v4" { "v4:9080" } else { "v6:9080" });
            }
            if self.network.node.greeting(address, 2525).is_err() {
                captured.push(if family == "v4" { "v4:2525" } else { "v6:2525" });
            }
        }
        captured
    }
}

#[test]
fn nft_captures_everything_but_exclusions() {
    check_all_settings("nft");
}

#[test]
fn iptables_captures_everything_but_exclusions() {
    check_all_settings("iptables");
}

fn check_all_settings(backend: &str) {
    assert_requirements();
    let setup = TestSetup::new();
    assert_eq!((setup.captured(ROOT), setup.captured_inbound()), (vec![], vec![]), "nothing is captured without rules");
    let all = ["v4", "v6", "v4:8080", "v6:8080", "dns"];
    let capture = |options: &[&str]| setup.pod.capture(&[options, &["--with", backend]].concat());
    let summary = capture(&[]);
    let expected = "outbound all TCP, DNS to 10.71.0.1,fd71::1,127.0.0.1; inbound all TCP (REDIRECT)";
    assert!(summary.contains(expected), "{summary}");
    assert_eq!(setup.captured_nameservers(), NAMESERVERS, "{backend}");
    assert_eq!(setup.captured(ROOT), all, "{backend}");
    assert_eq!(setup.captured(SIDECAR), Vec::<&str>::new(), "the sidecar's own user, {backend}");
    assert_eq!(setup.captured_inbound(), ["v4:9080", "v4:2525", "v6:9080", "v6:2525"], "{backend}");
    let first = rules(&setup.pod);
    capture(&[]);
    assert_eq!(rules(&setup.pod), first, "running it again has the same result, {backend}");

    capture(&["--capture-all-dns"]);
    assert_eq!(setup.captured_nameservers(), ["10.71.0.1", "fd71::1", OUTSIDE_V4, OUTSIDE_V6], "{backend}");

    capture(&["--exclude-outbound-ports", "8080", "--exclude-inbound-ports", "9080"]);
    assert_eq!(setup.captured(ROOT), ["v4", "v6", "dns"], "{backend}");
    assert_eq!(setup.captured_inbound(), ["v4:2525", "v6:2525"], "{backend}");

    capture(&["--exclude-outbound-ip-ranges", "198.51.100.0/24", "--include-inbound-ports", "2525"]);
    assert_eq!(setup.captured(ROOT), ["v6", "v6:8080", "dns"], "{backend}");
    assert_eq!(setup.captured_inbound(), ["v4:2525", "v6:2525"], "{backend}");

    let only = ["--include-outbound-ip-ranges", "fd72::/64", "--include-outbound-ports", "8080"];
    capture(&[only.as_slice(), &["--include-inbound-ports", ""]].concat());
    assert_eq!(setup.captured(ROOT), ["v6", "v4:8080", "v6:8080", "dns"], "{backend}");
    assert_eq!(setup.captured_inbound(), Vec::<&str>::new(), "{backend}");

    capture(&["--no-dns", "--exclude-users", "1337,4000", "--exclude-groups", ""]);
    assert_eq!(setup.captured(ROOT), ["v4", "v6", "v4:8080", "v6:8080"], "{backend}");
    assert_eq!(setup.captured((4000, 4000)), Vec::<&str>::new(), "{backend}");

    capture(&["--exclude-outbound-ports", "53", "--exclude-interfaces", "eth0"]);
    assert_eq!((setup.captured(ROOT), setup.captured_inbound()), (vec![], vec![]), "{backend}");
}

/// Returns all active rules of nftables and iptables, without counters and comments.
fn rules(pod: &Pod) -> String {
    let saved = pod.run_ok(ROOT, &["sh", "-c", "nft list ruleset; iptables-legacy-save; ip6tables-legacy-save"]);
    saved.lines().filter(|line| !line.starts_with(['#', ':'])).collect::<Vec<_>>().join("\n")
}

#[test]
fn missing_privilege_or_wrong_user_is_reported_and_nothing_changes() {
    assert_requirements();
    let mut network = TestNetwork::new();
    let pod = network.pod("a", "10.71.0.11", "fd71::11");
    let script = format!("mkdir /mnt/bin; mount --bind {} /mnt/bin", binary_directory());
    let output = pod.command_after_script(SIDECAR, &script, &["/mnt/bin/isthmus", "capture"]).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && error.lines().count() == 1, "{error}");
    assert!(error.contains("as root with the capability NET_ADMIN"), "{error}");
    let printed =
        pod.command_after_script(SIDECAR, &script, &["/mnt/bin/isthmus", "capture", "--print"]).output().unwrap();
    assert!(String::from_utf8_lossy(&printed.stdout).contains("table inet isthmus {"));
    assert_eq!(rules(&pod), "");
    let output = pod.command_after_script(ROOT, &script, &["/mnt/bin/isthmus", "proxy", "--pod"]).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(error.contains("user 0 and group 0") && error.contains("as user or group 1337"), "{error}");
}

#[test]
fn two_capabilities_suffice_and_iptables_is_the_fallback() {
    assert_requirements();
    let mut network = TestNetwork::new();
    let pod = network.pod("a", "10.71.0.11", "fd71::11");
    let script = format!("mkdir /mnt/bin; mount --bind {} /mnt/bin", binary_directory());
    let restricted = ["setpriv", "--bounding-set=-all,+net_admin,+net_raw", "--inh-caps=-all", "--"];
    for (path, backend) in [("", "nft"), ("PATH=/mnt/programs", "iptables-legacy")] {
        let programs = "mkdir /mnt/programs; for name in iptables ip6tables; do for end in save restore; do\n\
                        ln -s $(command -v $name-legacy-$end) /mnt/programs/$name-legacy-$end; done; done";
        let capture = ["env", path, "/mnt/bin/isthmus", "capture"];
        let command: Vec<_> = restricted.iter().chain(&capture).copied().filter(|word| !word.is_empty()).collect();
        let output = pod.command_after_script(ROOT, &format!("{script}; {programs}"), &command).output().unwrap();
        let summary = String::from_utf8_lossy(&output.stdout).into_owned();
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(summary.starts_with(&format!("captured by {backend}: ")), "{summary}{errors}");
    }
    assert!(rules(&pod).contains("-A OUTPUT -j ISTHMUS_OUTBOUND"));
    let addresses = pod.run_ok(ROOT, &["ip", "-6", "addr", "show", "lo"]);
    let sidecar_address = addresses.lines().find(|line| line.contains("inet6 ::6/128 "));
    assert!(sidecar_address.is_some_and(|line| line.contains("deprecated")), "{addresses}");
}

fn binary_directory() -> String {
    std::path::Path::new(env!("CARGO_BIN_EXE_isthmus")).parent().unwrap().display().to_string()
}
