//! A node and its pods, each in a network namespace. A veth pair connects each pod to a bridge of the node. The network
//! of the machine itself stays unchanged.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Output, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};

pub const TIMEOUT: Duration = Duration::from_secs(90);
/// The prefix of namespace names. The process id follows, by which [`remove_leftovers`] finds those of killed runs.
const PREFIX: &str = "isthmus-cap-";
/// The directory in which iproute2 lists network namespaces.
const NETNS_DIRECTORY: &str = "/run/netns";
/// User and group of a sidecar.
pub const SIDECAR: (u32, u32) = (1337, 1337);
/// User and group of root.
pub const ROOT: (u32, u32) = (0, 0);

/// Fails unless the tests can run here: as root, and with all programs. Without root, `./test.sh` lists them as skipped.
pub fn assert_requirements() {
    assert!(rustix::process::geteuid().is_root(), "this test creates network namespaces, so it needs root");
    for name in ["nft", "iptables-legacy-restore", "ip", "dig", "curl", "python3", "setpriv", "unshare"] {
        let found = Command::new("sh").args(["-c", &format!("command -v {name}")]).stdout(Stdio::null()).status();
        assert!(
            found.is_ok_and(|status| status.success()),
            "this test needs the program {name}; ./test.sh installs it"
        );
    }
}

/// A pod, or the node.
#[derive(Clone, Debug)]
pub struct Pod {
    /// The name of its network namespace.
    pub name: String,
}

/// The nameservers of every pod: two addresses of the node, and one on loopback.
pub const NAMESERVERS: [&str; 3] = ["10.71.0.1", "fd71::1", "127.0.0.1"];

/// A node with its pods. All namespaces and programs are removed when it is dropped.
pub struct TestNetwork {
    prefix: String,
    pub node: Pod,
    pods: Vec<Pod>,
    programs: Vec<Child>,
}

impl TestNetwork {
    pub fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        remove_leftovers();
        let prefix = format!("{PREFIX}{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let node = Pod { name: format!("{prefix}-node") };
        run_ip(&format!("netns add {}", node.name));
        let network = Self { prefix, node, pods: vec![], programs: vec![] };
        for line in [
            "link set lo up",
            "link add br0 type bridge",
            "link set br0 up",
            "addr add 10.71.0.1/24 dev br0",
            "addr add fd71::1/64 dev br0 nodad",
            "addr add 198.51.100.1/24 dev br0",
            "addr add fd72::1/64 dev br0 nodad",
        ] {
            run_ip(&format!("-n {} {line}", network.node.name));
        }
        let forward = "echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding";
        network.node.run_ok(ROOT, &["sh", "-c", forward]);
        network
    }

    /// Adds a pod with an IPv4 and an IPv6 address. The node is its default gateway.
    pub fn pod(&mut self, name: &str, ipv4: &str, ipv6: &str) -> Pod {
        let pod = Pod { name: format!("{}-{name}", self.prefix) };
        let port = format!("p{}", self.pods.len());
        let gateways = if ipv4.starts_with("198.") { ["198.51.100.1", "fd72::1"] } else { ["10.71.0.1", "fd71::1"] };
        run_ip(&format!("netns add {}", pod.name));
        self.pods.push(pod.clone());
        run_ip(&format!("link add eth0 netns {} type veth peer name {port} netns {}", pod.name, self.node.name));
        run_ip(&format!("-n {} link set {port} master br0 up", self.node.name));
        for line in [
            "link set lo up".to_owned(),
            format!("addr add {ipv4}/24 dev eth0"),
            format!("addr add {ipv6}/64 dev eth0 nodad"),
            "link set eth0 up".to_owned(),
            format!("route add default via {}", gateways[0]),
            format!("route add default via {}", gateways[1]),
        ] {
            run_ip(&format!("-n {} {line}", pod.name));
        }
        // The strictest reverse path filter that a node may use: it drops packets whose source has another route back.
        pod.run_ok(ROOT, &["sh", "-c", "echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter"]);
        pod
    }

    /// Runs a program in the background until the end of the test, and waits for its first line of output.
    pub fn spawn(&mut self, pod: &Pod, command: &[&str]) {
        let mut child = pod.command(ROOT, command).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        self.programs.push(child);
        assert!(!line.is_empty(), "{command:?} does not start in {}", pod.name);
    }

    /// Starts an application with an HTTP port, and ports on which it sends a greeting first.
    pub fn start_application(&mut self, pod: &Pod, name: &str, http_port: &str, greeting_ports: &[&str]) {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/capture/server.py");
        self.spawn(pod, &[["python3", script, name, http_port].as_slice(), greeting_ports].concat());
    }

    /// Starts the DNS server of the cluster with these records (`name=address`).
    pub fn start_dns(&mut self, records: &[&str]) {
        self.start_dns_on(&self.node.clone(), "10.71.0.1,fd71::1", records);
    }

    /// Starts a DNS server on these addresses of a pod.
    pub fn start_dns_on(&mut self, pod: &Pod, addresses: &str, records: &[&str]) {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/capture/names.py");
        self.spawn(pod, &[["python3", script, addresses].as_slice(), records].concat());
    }

    /// Redirects a service address to an endpoint, as kube-proxy does without a mesh.
    pub fn add_service_address(&self, from: &str, to: &str) {
        let family = if from.starts_with('[') { "ip6" } else { "ip" };
        let (address, port) = from.rsplit_once(':').unwrap();
        let address = address.trim_matches(['[', ']']);
        let rules = format!(
            "add table {family} services\nadd chain {family} services pre {{ type nat hook prerouting priority -100; \
             }}\nadd rule {family} services pre {family} daddr {address} tcp dport {port} dnat to {to}\n"
        );
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), rules).unwrap();
        self.node.run_ok(ROOT, &["nft", "-f", file.path().to_str().unwrap()]);
    }
}

impl Drop for TestNetwork {
    fn drop(&mut self) {
        for child in &mut self.programs {
            let _ = child.kill();
            let _ = child.wait();
        }
        for pod in self.pods.iter().chain([&self.node]) {
            let _ = Command::new("ip").args(["netns", "del", &pod.name]).status();
        }
    }
}

impl Pod {
    /// Returns a command that runs in the pod, as this user and group, with the nameservers of the pod.
    pub fn command(&self, (user, group): (u32, u32), command: &[&str]) -> Command {
        self.command_after_script((user, group), "", command)
    }

    /// Returns the same command, preceded by a script that runs as root in the mount namespace of the command.
    pub fn command_after_script(&self, (user, group): (u32, u32), script: &str, command: &[&str]) -> Command {
        let script = format!(
            "set -e; mount -t tmpfs none /mnt; printf 'nameserver %s\\n' {} >/mnt/resolv.conf\n\
             mount --bind /mnt/resolv.conf /etc/resolv.conf\n{script}\n\
             exec setpriv --reuid {user} --regid {group} --clear-groups -- \"$@\"",
            NAMESERVERS.join(" ")
        );
        let mut run = Command::new("ip");
        run.args(["netns", "exec", &self.name, "sh", "-c", &script, "sh"]).args(command).stdin(Stdio::null());
        run
    }

    pub fn run(&self, user: (u32, u32), command: &[&str]) -> Output {
        self.command(user, command).output().unwrap()
    }

    /// Runs a command that must succeed, and returns its output.
    pub fn run_ok(&self, user: (u32, u32), command: &[&str]) -> String {
        let output = self.run(user, command);
        let errors = || String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{command:?} in {}: {}", self.name, errors());
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Sends a GET request with curl. Returns the body, or curl's error.
    pub fn get(&self, url: &str) -> Result<String, String> {
        self.get_as(ROOT, url)
    }

    pub fn get_as(&self, user: (u32, u32), url: &str) -> Result<String, String> {
        let output = self.run(user, &["curl", "-sS", "--noproxy", "*", "--max-time", "10", "-f", url]);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Connects to a server that sends a greeting first, then sends `ping`. Returns greeting and reply, or the error.
    pub fn greeting(&self, host: &str, port: u16) -> Result<String, String> {
        let script = format!(
            "import socket\ns = socket.create_connection(('{host}', {port}), 10)\nf = s.makefile('rw')\n\
             greeting = f.readline()\nassert greeting, 'closed'\nf.write('ping\\n')\nf.flush()\n\
             print(greeting.strip(), f.readline().strip())\n"
        );
        let output = self.run(ROOT, &["python3", "-c", &script]);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Runs `isthmus capture` with these options, and returns its output.
    pub fn capture(&self, options: &[&str]) -> String {
        self.run_ok(ROOT, &[[env!("CARGO_BIN_EXE_isthmus"), "capture"].as_slice(), options].concat())
    }
}

fn run_ip(line: &str) {
    let output = Command::new("ip").args(line.split_whitespace()).output().unwrap();
    assert!(output.status.success(), "ip {line}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Removes the namespaces of earlier runs that were killed.
fn remove_leftovers() {
    for name in fs::read_dir(NETNS_DIRECTORY).into_iter().flatten().flatten() {
        let name = name.file_name().to_string_lossy().into_owned();
        let process = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next());
        if process.is_some_and(|process| !Path::new("/proc").join(process).exists()) {
            let _ = Command::new("ip").args(["netns", "del", &name]).status();
        }
    }
}

/// Repeats a check until it succeeds, and returns its result.
pub fn eventually<T>(expectation: &str, mut check: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match check() {
            Ok(result) => return result,
            Err(reason) => assert!(Instant::now() < deadline, "{expectation}: {reason}"),
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}
