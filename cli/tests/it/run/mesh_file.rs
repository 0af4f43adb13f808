//! An application of a mesh file, from its start through an edit to its stop.

use super::{run, succeed};
use crate::support::TestMesh;

const FILE: &str = r#"
clusters: [{name: east}]
config: [policy.yaml]
programs:
  - name: app
    command: [sh, -c, "trap 'curl -fs db/policy.yaml && echo open >>events; curl -fsS db/events && echo saved >>events; exit' USR1; echo $V >>events; sleep 600 & wait"]
    environment: [V=first]
    stop_signal: SIGUSR1
    stop_grace_period: 1m
    depends_on: {migrate: {condition: service_completed_successfully}}
  - {name: migrate, command: sh -c 'curl -fsS --retry 5 db && echo migrated >>events', depends_on: [db]}
  # It opens its port some time after its start, as most servers do.
  - {name: db, command: sh -c 'sleep 1; exec python3 -m http.server 80', ports: [80/http]}
"#;

const POLICY: &str = "
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: private}
spec: {action: DENY, rules: [{to: [{operation: {ports: ['80'], paths: [/policy.yaml]}}]}]}
";

#[test]
fn programs_start_in_order_follow_an_edit_and_stop_while_their_servers_work() {
    let mesh = TestMesh::new(37);
    let file = mesh.state().with_file_name("mesh.yaml");
    let up = ["up", "--detach", "-f", file.to_str().unwrap()];
    std::fs::write(&file, FILE).unwrap();
    std::fs::write(file.with_file_name("policy.yaml"), POLICY).unwrap();
    assert!(mesh.run_ok(&up).contains("db in east serves db.default.svc.cluster.local:80"));

    mesh.run_ok(&["cluster", "fault", "east", "db", "fail"]);
    assert!(succeed(run(&mesh, "curl -sS db")).contains("this error was requested"));
    mesh.run_ok(&["cluster", "fault", "east", "db", "none"]);

    mesh.run_ok(&["cluster", "restart", "east", "--only", "db"]);
    succeed(run(&mesh, "curl -fsS db"));

    // The policy holds until the programs of the earlier file have stopped.
    let edited = FILE.replace("first", "second").replace("config: [policy.yaml]", "");
    std::fs::write(&file, edited + "  - {name: worker, command: 'false'}").unwrap();
    let error = mesh.run_err(&up);
    assert!(error.contains("worker of east keeps crashing"), "{error}");

    mesh.run_ok(&["down"]);
    let events = std::fs::read_to_string(file.with_file_name("events")).unwrap();
    assert_eq!(events, "migrated\nfirst\nsaved\nsecond\nopen\nsaved\n");
}
