//! Programs whose ports are translated, because namespaces are forbidden.

use std::{fs, os::unix::process::ExitStatusExt, process::Command};

use rustix::process::Signal;

use super::{shell, start, start_mesh, succeed, wait_until_nothing_is_left};
use crate::support::TestMesh;

/// With this setting of Yama, the command stays as the program's parent.
const PRETEND_YAMA: &str = "mount -t tmpfs none /proc/sys/kernel; mkdir /proc/sys/kernel/yama; \
                            echo 1 >/proc/sys/kernel/yama/ptrace_scope";

fn run(mesh: &TestMesh, preparation: &str, arguments: &str) -> Command {
    let mounts = format!("mount --bind $ISTHMUS_STATE_DIR/resolv.conf /etc/resolv.conf; {preparation}");
    shell(
        mesh,
        &format!("unshare --mount sh -ec '{mounts}; exec \"$@\"' sh ./forbid-namespaces isthmus run {arguments}"),
    )
}

#[test]
fn a_program_has_its_own_ports_and_the_names_of_the_mesh() {
    let mesh = start_mesh(10, "1");
    fs::write(mesh.state().join("resolv.conf"), "nameserver 127.10.0.53\nsearch corp.invalid\n").unwrap();
    let mut servers = vec![];
    for (name, host, preparation) in [("four", "0.0.0.0", "true"), ("six", "::", PRETEND_YAMA)] {
        let serve = format!("--name {name} --port 80/tcp python3 translation.py serve {name} {host}");
        servers.push(start(run(&mesh, preparation, &serve), "listening"));
        // The caller is a child of the program.
        succeed(run(&mesh, preparation, &format!("sh -c 'python3 translation.py call {name} 127.10.0.53; exit $?'")));
    }
    for (mut server, signal) in servers.into_iter().zip([Signal::TERM, Signal::KILL]) {
        server.wait_for_line("got 10");
        server.signal(signal);
        server.wait();
    }

    let as_parent = |script: &str| run(&mesh, PRETEND_YAMA, &format!("sh -c '{script}'"));
    assert_eq!(as_parent("exit 7").status().unwrap().code(), Some(7));
    assert_eq!(as_parent("kill -USR1 $$").status().unwrap().signal(), Some(Signal::USR1.as_raw()));
    let waiting = start(as_parent("trap \"exit 0\" USR2; sleep 600 & echo started; wait"), "started");
    waiting.signal(Signal::USR2);
    assert!(waiting.wait().0);
    wait_until_nothing_is_left(&mesh);
}
