//! Tests of captured traffic in pods with sidecars: outbound and inbound requests, DNS, probes and TPROXY.

use std::{
    io::{BufRead, BufReader, Write},
    process::Stdio,
};

use isthmus_mesh::{
    model::{Reach, Resource},
    statement::Protocol,
};

use crate::capture::{
    mesh::{Mesh, ServicePort, ServiceResources, Sidecar},
    network::{NAMESERVERS, Pod, ROOT, TestNetwork, assert_requirements, eventually},
};

const CURL: &str = "10.71.0.11";
const DETAILS: &str = "10.71.0.12";
const OUTSIDE: &str = "198.51.100.9";
/// The ports of the application: HTTP, a greeting server declared as TCP, and one whose protocol the sidecar has to
/// detect.
const PORTS: [ServicePort; 3] = [
    ("web", 9080, 9080, Protocol::Detect),
    ("tcp-hello", 2525, 2525, Protocol::Tcp),
    ("x", 2526, 2526, Protocol::Detect),
];

/// Two captured pods with sidecars, and a host outside the mesh.
struct TestSetup {
    network: TestNetwork,
    curl: Pod,
    sidecars: Vec<Sidecar>,
    _mesh: Mesh,
}

impl TestSetup {
    fn new(options: &[&str], environment: &[(&str, &str)]) -> Self {
        Self::as_user(crate::capture::network::SIDECAR, options, environment)
    }

    fn as_user(user: (u32, u32), options: &[&str], environment: &[(&str, &str)]) -> Self {
        let mut network = TestNetwork::new();
        let (curl, details) = (network.pod("curl", CURL, "fd71::11"), network.pod("details", DETAILS, "fd71::12"));
        let out = network.pod("out", OUTSIDE, "fd72::9");
        network.start_application(&curl, "curl", "9080", &["2525", "2526"]);
        network.start_application(&details, "details", "9080", &["2525", "2526"]);
        network.start_application(&out, "out", "80", &["2525"]);
        network.start_dns_on(&out, "198.51.100.9,fd72::9", &["outside.test=192.0.2.7"]);
        network.start_dns(&["reviews.bookinfo.svc.cluster.local=10.96.0.99", "outside.test=198.51.100.9"]);
        network.add_service_address("10.96.0.9:80", "198.51.100.9:80");
        network.add_service_address("[fd96::9]:80", "[fd72::9]:80");
        let mesh = Mesh::new(&network);
        let mut plain = mesh.service(
            "plain",
            302,
            &["10.96.0.9", "fd96::9"],
            &[("http", 80, 80, Protocol::Http)],
            &[("out", OUTSIDE)],
        );
        for resource in &mut plain {
            if let Resource::Endpoints(endpoints) = resource {
                endpoints.local[0].reach = Reach::Address;
            }
        }
        let services: Vec<ServiceResources> = vec![
            mesh.service("details", 300, &["10.96.0.7", "fd96::7"], &PORTS, &[("details", DETAILS)]),
            mesh.service("curl", 301, &["10.96.0.8", "fd96::8"], &PORTS, &[("curl", CURL)]),
            plain,
        ];
        let mut sidecars = vec![];
        for (pod, name, address) in [(&curl, "curl", CURL), (&details, "details", DETAILS)] {
            pod.capture(options);
            sidecars.push(mesh.start_sidecar(user, pod, name, address, &services, environment));
        }
        Self { network, curl, sidecars, _mesh: mesh }
    }

    /// Sends a GET request from the pod `curl`, which must succeed. The response has the client's identity and address.
    fn get(&self, url: &str) -> String {
        self.curl.get(url).unwrap_or_else(|error| panic!("{url}: {error}"))
    }
}

/// Returns true if the connection was refused or reset. curl fails while it connects, sends or receives, depending on
/// when the reset arrives.
fn is_connection_refused(error: &str) -> bool {
    ["curl: (7) ", "curl: (55) ", "curl: (56) "].iter().any(|code| error.starts_with(code))
}

/// The client's identity and address, as the application sees them in requests through two sidecars.
const AUTHENTICATED: &str = "URI=spiffe://east.mesh.test/ns/bookinfo/sa/curl at 127.0.0.6 ";

#[test]
fn captured_requests_reach_their_destination() {
    assert_requirements();
    let setup = TestSetup::new(&[], &[]);
    services_are_reached_by_address_and_name(&setup);
    other_names_are_resolved_by_cluster_dns(&setup);
    destinations_outside_the_mesh_are_passed_through(&setup);
    requests_to_the_same_pod_arrive(&setup, AUTHENTICATED);
    server_first_protocols_work(&setup);
    node_reaches_only_the_application(&setup);
    closed_connections_leave_no_open_files(&setup);
}

fn services_are_reached_by_address_and_name(setup: &TestSetup) {
    for url in ["http://10.96.0.7:9080/a?b=c", "http://[fd96::7]:9080/a?b=c", "http://242.240.1.44:9080/a?b=c"] {
        let response = setup.get(url);
        let host = url.split('/').nth(2).unwrap();
        assert!(response.starts_with("details for By=") && response.contains(AUTHENTICATED), "{url}: {response}");
        assert!(response.ends_with(&format!("host {host} path /a?b=c\n")), "{url}: {response}");
    }
    let response = setup.get("http://details.bookinfo.svc.clusterset.local:9080/x");
    assert!(
        response.contains(AUTHENTICATED)
            && response.ends_with("host details.bookinfo.svc.clusterset.local:9080 path /x\n"),
        "{response}"
    );
    let response = setup.curl.get("http://10.96.0.7:9080/missing").unwrap_err();
    assert!(response.contains("404"), "{response}");
    let response = setup.curl.get("http://242.240.9.9:9080/").unwrap_err();
    assert!(is_connection_refused(&response), "no service has this clusterset IP: {response}");
    // The client's sidecar forwards requests to the address of a pod as bytes. That of the pod sees HTTP, and says who calls.
    let response = setup.get("http://10.71.0.12:9080/");
    assert!(response.starts_with("details for By=") && response.contains(AUTHENTICATED), "{response}");
    // The mesh has no IPv6 endpoint, so the connection goes to the sidecar of that pod without mTLS.
    let response = setup.get("http://[fd71::12]:9080/");
    assert!(response.starts_with("details for anonymous at ::6 "), "{response}");
}

fn other_names_are_resolved_by_cluster_dns(setup: &TestSetup) {
    // Repeated, because the sidecar answers SERVFAIL if the cluster's DNS takes longer than two seconds.
    let dig = |arguments: &[&str], is_expected: &dyn Fn(&str) -> bool| {
        eventually(&format!("dig {arguments:?}"), || {
            let command = [["dig", "+tries=1", "+timeout=20"].as_slice(), arguments].concat();
            let response = setup.curl.run_ok(ROOT, &command);
            let response = response.lines().map(str::trim).collect::<Vec<_>>().join("\n");
            if is_expected(&response) { Ok(()) } else { Err(response) }
        });
    };
    let is_unknown = |response: &str| response.contains("status: NXDOMAIN");
    for transport in ["+notcp", "+tcp"] {
        dig(&["+short", transport, "details.bookinfo.svc.clusterset.local"], &|response| response == "242.240.1.44");
        dig(&["+short", transport, "reviews.bookinfo.svc.cluster.local"], &|response| response == "10.96.0.99");
        dig(&[transport, "unknown.bookinfo.svc.cluster.local"], &is_unknown);
        dig(&[transport, "unknown.bookinfo.svc.clusterset.local"], &is_unknown);
    }
    // The TXT response is truncated over UDP, so dig repeats the query over TCP.
    dig(&["+short", "TXT", "outside.test"], &|response| response.lines().count() == 10);
    for transport in ["+notcp", "+tcp"] {
        for server in NAMESERVERS.map(|server| format!("@{server}")) {
            let name = "details.bookinfo.svc.clusterset.local";
            dig(&["+short", transport, &server, name], &|response| response == "242.240.1.44");
            dig(&["+short", transport, &server, "outside.test"], &|response| response == OUTSIDE);
        }
        // Another server than the pod's own answers itself.
        for server in ["@198.51.100.9", "@fd72::9"] {
            dig(&["+short", transport, server, "outside.test"], &|response| response == "192.0.2.7");
            dig(&[transport, server, "details.bookinfo.svc.clusterset.local"], &is_unknown);
        }
    }
}

fn destinations_outside_the_mesh_are_passed_through(setup: &TestSetup) {
    for (url, from) in
        [("http://198.51.100.9/", CURL), ("http://[fd72::9]/", "fd71::11"), ("http://outside.test/", CURL)]
    {
        assert!(setup.get(url).starts_with(&format!("out for anonymous at {from} ")), "{url}");
    }
    // A service of the cluster whose pod has no sidecar.
    assert!(setup.get("http://10.96.0.9/").starts_with(&format!("out for anonymous at {CURL} ")));
    assert!(setup.get("http://[fd96::9]/").starts_with("out for anonymous at fd71::11 "));
    let response = setup.curl.get("http://198.51.100.9:81/").unwrap_err();
    assert!(is_connection_refused(&response), "{response}");
}

fn requests_to_the_same_pod_arrive(setup: &TestSetup, authenticated: &str) {
    for (url, from) in
        [("http://127.0.0.1:9080/", "127.0.0.1"), ("http://[::1]:9080/", "::1"), ("http://10.71.0.11:9080/", CURL)]
    {
        assert!(setup.get(url).starts_with(&format!("curl for anonymous at {from} ")), "{url}");
    }
    for url in ["http://10.96.0.8:9080/", "http://[fd96::8]:9080/", "http://curl.bookinfo.svc.clusterset.local:9080/"] {
        let response = setup.get(url);
        assert!(response.starts_with("curl for By=") && response.contains(authenticated), "{url}: {response}");
    }
}

fn server_first_protocols_work(setup: &TestSetup) {
    let details = "220 details greets 127.0.0.6 250 ping";
    for (host, port, expected) in [
        ("10.96.0.7", 2525, details),
        ("10.96.0.7", 2526, details),
        ("fd96::7", 2525, details),
        ("fd96::7", 2526, details),
        ("details.bookinfo.svc.clusterset.local", 2526, details),
        (DETAILS, 2525, details),
        (OUTSIDE, 2525, "220 out greets 10.71.0.11 250 ping"),
        ("fd72::9", 2525, "220 out greets fd71::11 250 ping"),
        ("10.96.0.8", 2525, "220 curl greets 127.0.0.6 250 ping"),
    ] {
        assert_eq!(setup.curl.greeting(host, port).as_deref(), Ok(expected), "{host} {port}");
    }
    for (host, from) in [(DETAILS, "127.0.0.6"), ("fd71::12", "::6")] {
        for port in [2525, 2526] {
            let response = setup.network.node.greeting(host, port);
            assert_eq!(response, Ok(format!("220 details greets {from} 250 ping")), "{host} {port}");
        }
    }
}

fn node_reaches_only_the_application(setup: &TestSetup) {
    let node = &setup.network.node;
    assert!(
        node.get("http://10.71.0.12:9080/x").unwrap().starts_with("details for anonymous at 127.0.0.6 host 10.71.0.12")
    );
    assert!(node.get("http://[fd71::12]:9080/x").unwrap().starts_with("details for anonymous at ::6 "));
    // The sidecar removes an identity header from clients without a certificate.
    let forged = ["curl", "-s", "-H", "x-forwarded-client-cert: URI=spiffe://me", "http://10.71.0.12:9080/"];
    assert!(node.run_ok(ROOT, &forged).starts_with("details for anonymous "));
    eventually("the access log has it as plain HTTP", || {
        let log = setup.sidecars[1].access_log();
        if log.contains("\"GET /x HTTP/1.1\" 200 ") { Ok(()) } else { Err(log) }
    });
    assert!(node.get("http://10.71.0.12:15090/stats/prometheus").unwrap().contains("istio_requests_total"));
    assert!(node.get("http://10.71.0.12:15020/metrics").unwrap().contains("istio_requests_total"));
    for port in [15000, 15001, 15053, 15080] {
        let response = node.get(&format!("http://10.71.0.12:{port}/"));
        assert!(response.as_ref().is_err_and(|error| is_connection_refused(error)), "{port}: {response:?}");
    }
    // On a port without an application, HTTP gets a 503, and other connections are reset.
    assert!(node.get("http://10.71.0.12:9999/").is_err_and(|error| error.contains("503")));
    assert!(node.greeting(DETAILS, 9999).is_err_and(|error| error.contains("ConnectionResetError")));
    // The port for mTLS requires a client certificate.
    assert!(node.get("http://10.71.0.12:15006/").is_err() && node.greeting(DETAILS, 15006).is_err());
    // Connections to the outbound port itself are refused. Otherwise the sidecar would connect to itself in a loop.
    for url in ["http://10.71.0.11:15001/", "http://127.0.0.1:15001/", "http://10.71.0.12:15001/"] {
        assert!(setup.curl.get(url).is_err_and(|error| is_connection_refused(&error)), "{url}");
    }
}

fn closed_connections_leave_no_open_files(setup: &TestSetup) {
    let before: Vec<_> = setup.sidecars.iter().map(Sidecar::open_files).collect();
    // The client closes connections early: to a service, a pod, a host outside the mesh, and an unknown clusterset IP.
    let script = "import socket\nfor n in range(400):\n try:\n  s = socket.create_connection((('10.96.0.7', \
                  '10.71.0.12', '198.51.100.9', '242.240.9.9')[n % 4], 2525), 10)\n  s.recv(9)\n  s.close()\n except \
                  OSError: pass\n";
    setup.curl.run_ok(ROOT, &["python3", "-c", script]);
    eventually("only a few idle connections stay open", || {
        let after: Vec<_> = setup.sidecars.iter().map(Sidecar::open_files).collect();
        let are_few = before.iter().zip(&after).all(|(before, after)| *after < before + 20);
        if are_few { Ok(()) } else { Err(format!("{before:?}, then {after:?}")) }
    });
}

const PROBES: &str = r#"{
    "/app-health/details/livez": {"httpGet": {"path": "/live", "port": 9080}, "timeoutSeconds": 9},
    "/app-health/details/readyz": {"httpGet": {"path": "/missing", "port": 9080}, "timeoutSeconds": 9},
    "/app-health/details/startupz": {"tcpSocket": {"port": 2525}, "timeoutSeconds": 9}}"#;

#[test]
fn kubelet_probes_are_proxied_to_the_application() {
    assert_requirements();
    let setup = TestSetup::new(&[], &[("ISTHMUS_PROBES", PROBES)]);
    let node = &setup.network.node;
    let probe = |path: &str| node.get(&format!("http://{DETAILS}:15021{path}"));
    assert!(probe("/healthz/ready").unwrap().contains("\"ready\":true"));
    assert_eq!(probe("/app-health/details/livez").as_deref(), Ok("ok\n"));
    assert_eq!(probe("/app-health/details/startupz").as_deref(), Ok("ok\n"));
    assert!(probe("/app-health/details/readyz").unwrap_err().contains("503"));
    assert!(probe("/app-health/details/other").unwrap_err().contains("404"));
}

#[test]
fn nft_tproxy_preserves_the_client_address() {
    check_tproxy("nft");
}

#[test]
fn iptables_tproxy_preserves_the_client_address() {
    check_tproxy("iptables");
}

fn check_tproxy(backend: &str) {
    assert_requirements();
    let options = ["--interception-mode", "TPROXY", "--with", backend];
    let setup = TestSetup::as_user((0, 1337), &options, &[("ISTHMUS_INTERCEPTION_MODE", "TPROXY")]);
    let node = &setup.network.node;
    assert!(node.get("http://10.71.0.12:9080/").unwrap().starts_with("details for anonymous at 10.71.0.1 "));
    assert!(node.get("http://[fd71::12]:9080/").unwrap().starts_with("details for anonymous at fd71::1 "));
    let response = setup.get("http://10.96.0.7:9080/");
    assert!(response.contains("URI=spiffe://east.mesh.test/ns/bookinfo/sa/curl at 10.71.0.11 "), "{response}");
    assert_eq!(node.greeting(DETAILS, 2526).as_deref(), Ok("220 details greets 10.71.0.1 250 ping"));
    assert_eq!(setup.curl.greeting("10.96.0.7", 2525).as_deref(), Ok("220 details greets 10.71.0.11 250 ping"));
    assert!(setup.get("http://198.51.100.9/").starts_with("out for anonymous at 10.71.0.11 "));
    requests_to_the_same_pod_arrive(&setup, "URI=spiffe://east.mesh.test/ns/bookinfo/sa/curl at 10.71.0.11 ");
}

#[test]
fn terminating_sidecar_serves_until_its_last_connection_closes() {
    assert_requirements();
    let mut setup = TestSetup::new(&[], &[]);
    let script = "import socket, sys\ns = socket.create_connection(('198.51.100.9', 2525), 10)\nf = s.makefile('rw')\n\
                  print(f.readline().strip(), flush=True)\nfor line in sys.stdin:\n f.write(line)\n f.flush()\n \
                  print(f.readline().strip(), flush=True)\n";
    let mut client = setup
        .curl
        .command(ROOT, &["python3", "-c", script])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut input, mut output) = (client.stdin.take().unwrap(), BufReader::new(client.stdout.take().unwrap()).lines());
    assert!(output.next().unwrap().unwrap().starts_with("220 out"));
    setup.sidecars[0].terminate();
    eventually("the sidecar drains", || {
        let log = setup.sidecars[0].log();
        if log.contains("draining") { Ok(()) } else { Err(log) }
    });
    // It still accepts new connections of its application, which does not know that the pod terminates.
    assert!(setup.get("http://10.96.0.7:9080/").contains(AUTHENTICATED));
    writeln!(input, "still there").unwrap();
    assert_eq!(output.next().unwrap().unwrap(), "250 still there");
    assert_eq!(setup.sidecars[0].exit_success(), None);
    drop(input);
    client.wait().unwrap();
    let has_succeeded = eventually("the sidecar exits after its last connection", || {
        setup.sidecars[0].exit_success().ok_or("it is still running".to_owned())
    });
    assert!(has_succeeded);
}
