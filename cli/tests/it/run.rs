//! `isthmus run` and `isthmus up -f`, with real programs.

mod mesh_file;
mod readme;
mod translation;

use std::{
    io::Write,
    net::TcpListener,
    os::unix::process::ExitStatusExt,
    path::Path,
    process::{Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{RunningCommand, TestMesh, config, eventually};

const ISTHMUS: &str = env!("CARGO_BIN_EXE_isthmus");
/// Runs a command without capabilities, as a user who owns the files of the test.
const AS_ORDINARY_USER: &str = "unshare --map-user=1000 --map-group=1000";

fn start_mesh(number: u8, clusters: &str) -> TestMesh {
    let mesh = TestMesh::new(number);
    mesh.run_ok(&["up", "--detach", "--no-workloads", "--clusters", clusters]);
    mesh
}

/// Returns a line of the shell, which finds `isthmus` and the files beside this test.
fn shell(mesh: &TestMesh, line: &str) -> Command {
    let path = format!("{}:{}", Path::new(ISTHMUS).parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut command = Command::new("sh");
    command.args(["-c", &format!("exec {line}")]).env("PATH", path).env("ISTHMUS_STATE_DIR", mesh.state());
    command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/run"));
    command
}

fn run(mesh: &TestMesh, arguments: &str) -> Command {
    shell(mesh, &format!("{AS_ORDINARY_USER} isthmus run {arguments}"))
}

fn succeed(command: Command) -> String {
    let (is_success, output) = RunningCommand::start(command).wait();
    assert!(is_success, "{output}");
    output
}

fn start(command: Command, first_line: &str) -> RunningCommand {
    let mut running = RunningCommand::start(command);
    running.wait_for_line(first_line);
    running
}

fn last_word(running: &RunningCommand) -> String {
    running.last_line().rsplit(' ').next().unwrap().into()
}

fn wait_until_nothing_is_left(mesh: &TestMesh) {
    eventually("the files of all workloads are gone", || {
        let find = "find $ISTHMUS_STATE_DIR -name '*.sidecar*' -o -name 'workload.*' -o -name '127.*.sock'";
        let left = shell(mesh, find).output().unwrap().stdout;
        if left.is_empty() { Ok(()) } else { Err(String::from_utf8_lossy(&left).into()) }
    });
}

#[test]
fn connections_behave_as_without_the_mesh() {
    let mesh = TestMesh::new(13);
    let hosts = mesh.state().with_file_name("hosts");
    std::fs::write(&hosts, "127.0.0.1 localhost git.invalid\n").unwrap();
    let up = "isthmus up --detach --no-workloads --clusters 1 --first-number 13";
    succeed(shell(&mesh, &format!("unshare --mount sh -c 'mount --bind {} /etc/hosts && {up}'", hosts.display())));
    let mut machine =
        start(shell(&mesh, "setpriv --pdeathsig KILL python3 network.py serve machine 0.0.0.0 0"), "listening");
    let port = last_word(&machine);
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let closed_port = closed.local_addr().unwrap().port();
    succeed(run(&mesh, &format!("python3 network.py check-machine machine localhost {port} {closed_port}")));
    machine.wait_for_line("got 5000000");
    let entry = "apiVersion: networking.istio.io/v1\nkind: ServiceEntry\nmetadata: {name: git, namespace: default}\n\
                 spec: {hosts: [git.invalid], resolution: DNS, ports: [{number: 443, name: tls, protocol: TLS}]}";
    std::fs::write(config(&mesh.state(), "us-east").join("git.yaml"), entry).unwrap();
    eventually("the host of the ServiceEntry has an address of the sidecar", || {
        let found = String::from_utf8(run(&mesh, "getent ahostsv4 git.invalid.").output().unwrap().stdout).unwrap();
        if found.starts_with("127.13.") { Ok(()) } else { Err(found) }
    });
    succeed(run(&mesh, &format!("python3 network.py call machine git.invalid. {port}")));
    // Each service has the port that the server of the machine holds on all addresses.
    for (name, host) in [("any", "0.0.0.0"), ("loopback", "127.0.0.1"), ("six", "::")] {
        let serve = format!("--name {name} --port {port}/tcp python3 network.py serve {name} {host} {port}");
        let _server = start(run(&mesh, &serve), "listening");
        succeed(run(&mesh, &format!("python3 network.py check {name} {name}.default.svc.cluster.local {port}")));
    }
    let _server =
        start(run(&mesh, "--name once --port 80/tcp python3 network.py answer-once once 0.0.0.0 80"), "listening");
    succeed(run(&mesh, "python3 network.py read-late once once 80"));
}

#[test]
fn names_of_the_mesh_come_before_those_of_a_company_and_registry_only_binds() {
    succeed(shell(&TestMesh::new(20), "unshare --net --pid --mount-proc --kill-child ./company"));
}

#[test]
fn the_command_is_the_program_and_leaves_nothing_behind() {
    let mesh = start_mesh(14, "1");
    let mut command = run(&mesh, "sh -c 'cat; id -u; grep CapEff /proc/self/status; exit 7'");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"input\n").unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "input\n1000\nCapEff:\t0000000000000000\n");
    assert_eq!(output.status.code(), Some(7));
    assert_eq!(run(&mesh, "sh -c 'kill -USR1 $$'").status().unwrap().signal(), Some(Signal::USR1.as_raw()));
    assert_eq!(run(&mesh, "./missing").status().unwrap().code(), Some(127));

    let daemon = "--name shop --port 80 sh -c 'setsid unshare -rn sh -c \"echo started; sleep 600\" & wait'";
    let [first, second] = ["", "--no-namespaces"].map(|mode| start(run(&mesh, &format!("{mode} {daemon}")), "started"));
    for copy in [first, second] {
        assert!(config(&mesh.state(), "us-east").join("workload.shop.default.yaml").exists());
        copy.signal(Signal::KILL);
        // The output stays open until the daemon and the relay have ended.
        assert!(copy.wait().1.contains("has left in the background"));
    }
    let orphan = start(run(&mesh, daemon), "started");
    let relay = succeed(shell(&mesh, "pgrep --newest -f \"run-rela[y].*$ISTHMUS_STATE_DIR\""));
    kill_process(Pid::from_raw(relay.trim().parse().unwrap()).unwrap(), Signal::KILL).unwrap();
    assert!(orphan.wait().1.contains("because its relay was killed"));
    eventually("no sidecar is listed", || {
        let listed = mesh.run_ok(&["proxy-status", "-o", "json"]);
        if listed.contains("/ns/default/") { Err(listed) } else { Ok(()) }
    });
    wait_until_nothing_is_left(&mesh);
}

#[test]
fn without_namespaces_a_program_gets_proxy_variables_and_forwarded_ports() {
    let mesh = start_mesh(15, "1");
    let run = |arguments: &str| shell(&mesh, &format!("isthmus run --no-namespaces {arguments}"));
    let server = run("--name shop -p 80:18000 sh -c 'python3 -u -m http.server -b $ISTHMUS_ADDRESS 18000'");
    let _server = start(server, "Serving HTTP");
    let host = "shop.default.svc.cluster.local";
    assert!(succeed(run(&format!("curl -fsS --retry 6 --retry-all-errors http://{host}/"))).contains("network.py"));

    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let client =
        start(run(&format!("--forward {port}:{host}:80 sh -c 'echo proxy is $http_proxy; sleep 600'")), "proxy is");
    for call in [format!("curl -fsS http://127.0.0.1:{port}/"), format!("curl -fsS -x {} {host}", last_word(&client))] {
        assert!(succeed(shell(&mesh, &call)).contains("network.py"));
        if !rustix::process::geteuid().is_root() {
            eprintln!("SKIPPED: only root can send a request as another user");
            continue;
        }
        let of_other_user = shell(&mesh, &format!("setpriv --reuid 65534 {call}")).output().unwrap();
        assert!(!of_other_user.status.success() && of_other_user.stderr.starts_with(b"curl:"), "{of_other_user:?}");
    }
    mesh.run_ok(&["trace", "shop@us-east", "shop.default"]);
    mesh.run_ok(&["cluster", "kill", "us-east"]);
    assert!(mesh.run_err(&["run", "--no-namespaces", "true"]).contains("isthmus cluster start"));
}

#[test]
fn the_drill_of_the_example_passes_on_the_emulated_network() {
    let mesh = TestMesh::new(16);
    let output = succeed(shell(&mesh, "../../../../deploy/examples/own-mesh/drill --first-number 16 --emulate-wan"));
    assert!(output.contains("the shop has survived"), "{output}");
    mesh.wait_until_stopped();
}

#[test]
fn other_users_cannot_use_a_sidecar_of_the_emulated_network() {
    let mesh = TestMesh::new(21);
    succeed(shell(&mesh, "env SUDO_UID=1000 isthmus up --detach --clusters 1 --first-number 21 --emulate-wan"));
    let call = "curl -fsS -x 241.21.11.1:15080 reviews.bookinfo.svc.clusterset.local:9080/reviews/0";
    succeed(shell(&mesh, &format!("setpriv --reuid 1000 {call}")));
    let refused = shell(&mesh, &format!("setpriv --reuid 65534 {call}")).output().unwrap();
    assert!(refused.stderr.starts_with(b"curl: (7)"), "{refused:?}");
    succeed(shell(&mesh, "setpriv --reuid 65534 curl -fsS 241.21.11.1:15021/healthz"));
    mesh.run_ok(&["down"]);
    mesh.wait_until_stopped();
    assert!(!succeed(shell(&mesh, "nft list tables")).lines().any(|line| line.ends_with("isth-21")));
}

#[test]
fn a_mesh_file_does_not_start_with_a_failing_server_or_an_invalid_policy() {
    let mesh = TestMesh::new(19);
    assert!(mesh.run_err(&["run", "true"]).contains("isthmus up"));
    let file = mesh.state().with_file_name("mesh.yaml");
    let error_with = |text: &str| {
        std::fs::write(&file, format!("clusters: [{{name: east}}]\n{text}")).unwrap();
        mesh.run_err(&["up", "--detach", "-f", file.to_str().unwrap()])
    };
    let error = error_with("programs: [{name: shop, ports: [80], command: [sh, -c, 'echo no database; exit 3']}]");
    assert!(error.contains("shop of east ended before it served port 80 (exit status: 3: no database)"), "{error}");
    let error = error_with("programs: [{name: job, restart: no, command: sh -c 'echo no table; exit 4'}]");
    assert!(error.contains("job of east failed (exit status: 4: no table)"), "{error}");
    assert_eq!(mesh.run_ok(&["logs", "job"]).trim(), "job@east | no table");
    let policy = "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: a}\nspec: {action: NO}";
    std::fs::write(file.with_file_name("policy.yaml"), policy).unwrap();
    let error = error_with("config: [policy.yaml]");
    assert!(error.contains("policy.yaml:4"), "{error}");
    wait_until_nothing_is_left(&mesh);
}
