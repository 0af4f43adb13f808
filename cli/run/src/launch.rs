//! Starts the relay, and replaces this process with the program. So the program has the process id, the terminal and the
//! standard streams of the command, and no signal or exit status has to be passed on.

use std::{
    ffi::OsStr,
    io::{BufRead, BufReader, ErrorKind, IsTerminal},
    os::unix::process::CommandExt,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail, ensure};
use isthmus_args::RunArgs;
use isthmus_localmesh::{
    lease::LeaseRequest,
    plan::workload_spec::{AddedWorkload, MAX_NAME_LENGTH, WorkloadSpec},
    state::StateDir,
};
use isthmus_mesh::name::ServiceName;
use isthmus_output::stderr;

use crate::{
    environment,
    handshake::{Reply, Request, Task},
};

/// The exit codes of shells for a program that is missing, and for a program that cannot be executed.
const NOT_FOUND: i32 = 127;
const NOT_EXECUTABLE: i32 = 126;

/// Runs `isthmus run`. The process must have only one thread, or it cannot enter a user namespace.
///
/// # Errors
/// It returns only with an error: if no mesh runs, or if the mesh refuses the workload.
pub fn launch(state: &StateDir, args: &RunArgs) -> Result<()> {
    let (program, arguments) = args.command.split_first().context("no program is given")?;
    ensure!(state.is_running(), state.not_running());
    let mut request = Request {
        state_dir: state.path().into(),
        lease: lease_request(state, args, program)?,
        forwards: args.forward.clone(),
        pid: rustix::process::getpid().as_raw_pid(),
        use_namespaces: !args.no_namespaces,
    };
    let mut reply = start_relay(&request)?;
    // A process cannot leave a user namespace, so the second attempt needs a new relay.
    if let Reply::NoNamespaces(reason) = &reply {
        stderr::write_line(format_args!(
            "isthmus: {reason}. So the program shares the ports of the machine, and reaches the mesh only through the \
             variable http_proxy and the ports of --forward."
        ));
        request.use_namespaces = false;
        reply = start_relay(&request)?;
    }
    let (workload, namespaces) = match reply {
        Reply::Ready { workload, namespaces } => (workload, namespaces),
        Reply::NoNamespaces(reason) | Reply::Failed(reason) => bail!(reason),
    };
    if let Some(namespaces) = &namespaces {
        namespaces.enter().context("cannot enter the namespaces of the program; try --no-namespaces")?;
    }
    if std::io::stderr().is_terminal() {
        announce(&workload)?;
    }
    let inherited = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let proxies = match namespaces {
        Some(_) => environment::bypass_proxy(inherited),
        None => environment::use_sidecar_as_proxy(workload.address, inherited),
    };
    let error = Command::new(program)
        .args(arguments)
        .envs(environment::of_workload(&workload, request.pid))
        .envs(proxies)
        .exec();
    stderr::write_line(format_args!("isthmus: cannot run {}: {error}", program.display()));
    std::process::exit(if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE })
}

fn lease_request(state: &StateDir, args: &RunArgs, program: &OsStr) -> Result<LeaseRequest> {
    let cluster = match &args.cluster {
        Some(cluster) => cluster.clone(),
        None => state.initial_plan()?.clusters.first().context("the mesh has no clusters")?.name.clone(),
    };
    if let Some(name) = args.attach.clone() {
        return Ok(LeaseRequest::Existing { cluster, name });
    }
    let name = args.name.clone().unwrap_or_else(|| default_name(program));
    let spec = WorkloadSpec {
        namespace: args.namespace.clone(),
        service_account: args.service_account.clone(),
        zone: args.zone.clone(),
        labels: args.label.iter().cloned().collect(),
        ports: args.port.clone(),
        export: args.export,
        ..WorkloadSpec::new(cluster, &name)
    };
    spec.check()?;
    Ok(LeaseRequest::New(Box::new(spec)))
}

/// Makes a DNS label of the program's file name.
fn default_name(program: &OsStr) -> String {
    let stem = Path::new(program).file_stem().unwrap_or_default().to_string_lossy();
    let in_label = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let label: String = stem.chars().map(in_label).take(MAX_NAME_LENGTH).collect();
    match label.trim_matches('-') {
        "" => "program".into(),
        name => name.into(),
    }
}

fn start_relay(request: &Request) -> Result<Reply> {
    // The shell exits at once, so the relay is no child of the program, which may wait for all its children.
    let mut shell = Command::new("/bin/sh")
        .args(["-c", r#""$0" run-relay "$1" &"#])
        .arg(std::env::current_exe().context("cannot find the path of this program")?)
        .arg(serde_json::to_string(&Task::Serve(request.clone()))?)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot start the relay with /bin/sh")?;
    let mut line = String::new();
    BufReader::new(shell.stdout.take().context("the relay has no output")?).read_line(&mut line)?;
    // It fails only if the caller ignores SIGCHLD, and then the kernel has reaped the shell.
    let _ = shell.wait();
    serde_json::from_str(&line).ok().context("the relay ended before the program could start")
}

fn announce(workload: &AddedWorkload) -> Result<()> {
    let AddedWorkload { spec, name, .. } = workload;
    let service = ServiceName::new(&spec.namespace, &spec.name)?;
    let host = if spec.export { service.clusterset_host() } else { service.cluster_host() };
    for port in &spec.ports {
        stderr::write_line(format_args!("isthmus: {name}@{} serves {host}:{}", spec.cluster, port.port));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_program_has_a_valid_default_name() {
        let names = ["/usr/bin/curl", "./My_Server.py", "[", ""].map(|program| default_name(program.as_ref()));
        assert_eq!(names, ["curl", "my-server", "program", "program"]);
    }
}
