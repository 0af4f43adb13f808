//! `isthmus status`, `down` and `cluster kill`, `start` and `restart`, for a mesh on this machine. `isthmus up` carries
//! them out.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use isthmus_access::target::MeshTarget;
use isthmus_args::ProcessArgs;
use isthmus_dashboard::api::{
    Level,
    overview::{Mesh, Situation},
};
use isthmus_localmesh::{
    command_socket::{self, MeshCommand},
    state::StateDir,
    status::{ProcessState, ProcessStatus, Status},
};
use isthmus_mesh::name::ClusterName;
use isthmus_output::{
    OutputArgs,
    internal::{Layout, is_brief},
    stdout, table,
};
use serde_json::Value;

use crate::{
    dashboard::{headline, healthy::Healthy, public_names},
    local::{killed, live_view::has_ended, summary},
};

/// How long `isthmus down` waits for a mesh that no longer answers. Its programs may take longer to stop.
const DOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs `isthmus down`.
pub async fn down(state: &StateDir) -> Result<()> {
    let pid = stop_mesh(state).await?;
    stdout::write_line(format_args!("the mesh has stopped (process {pid})"));
    Ok(())
}

/// Stops a running mesh, and returns the id that its process had.
pub async fn stop_mesh(state: &StateDir) -> Result<String> {
    let response = command_socket::send_command(state, &MeshCommand::Down).await?;
    let mut deadline = tokio::time::Instant::now() + DOWN_TIMEOUT;
    // `isthmus up` holds the lock until its last process has ended.
    while let Err(error) = state.lock() {
        if tokio::time::Instant::now() > deadline {
            let status = command_socket::send_command(state, &MeshCommand::Status);
            // It cannot answer either if it has just stopped.
            if !matches!(tokio::time::timeout(DOWN_TIMEOUT, status).await, Ok(Ok(_))) && state.lock().is_err() {
                return Err(error.context("the mesh did not stop"));
            }
            deadline += DOWN_TIMEOUT;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(table::field(&response, "pid"))
}

/// Runs `isthmus status`.
pub async fn status(state: &StateDir, output: OutputArgs) -> Result<()> {
    let response = command_socket::send_command(state, &MeshCommand::Status).await?;
    let mesh = headline::find(&MeshTarget::Local(state.clone())).await;
    match describe(response, mesh, output)? {
        Description::Document(document) => stdout::write_line(document),
        Description::Tables { situation, tables } => headline::print(&situation, &tables),
    }
    Ok(())
}

/// What `isthmus status` prints.
enum Description {
    Document(String),
    Tables { situation: Situation, tables: String },
}

/// `response` is that of `isthmus up`, and `mesh` is what control says.
fn describe(mut response: Value, mut mesh: Option<Mesh>, output: OutputArgs) -> Result<Description> {
    // Only the table needs this type. JSON is passed on even if the mesh runs a release whose status does not fit it.
    let status = serde_json::from_value::<Status>(response.clone());
    if let Some(mesh) = &mut mesh
        && let Ok(status) = &status
    {
        killed::correct_headline(mesh, &status.clusters);
    }
    let situation = mesh.as_ref().map(|mesh| &mesh.summary);
    if !output.is_table() {
        if let Some(fields) = response.as_object_mut() {
            fields.insert("summary".into(), serde_json::to_value(situation)?);
            if let Some(mesh) = mesh.as_ref().filter(|mesh| !mesh.public_zones.is_empty()) {
                fields.insert("public_zones".into(), serde_json::to_value(&mesh.public_zones)?);
            }
        }
        return Ok(Description::Document(output.document(&response)?));
    }
    let status = status.context("the status cannot be read, so the mesh may run another release; use -o json")?;
    let tables = tables(&status, mesh.as_ref())?;
    Ok(Description::Tables { situation: situation.cloned().unwrap_or_else(unknown_situation), tables })
}

/// Processes that hang still run, so the tables alone could look healthy.
fn unknown_situation() -> Situation {
    let mut unknown = Situation::default();
    unknown.level = Level::Warning;
    unknown.headline = "No control plane gives a summary, so the state of the mesh is not known.".to_owned();
    unknown.detail = "The tables show only the processes and what they last reported.".to_owned();
    unknown
}

fn tables(status: &Status, mesh: Option<&Mesh>) -> Result<String> {
    let mut healthy = Healthy::as_asked();
    // The summary already names the processes that were killed or have ended.
    let is_named =
        |process: &ProcessStatus| is_brief() && (process.state == ProcessState::Killed || has_ended(process));
    let processes = status.clusters.iter().flat_map(|cluster| &cluster.processes).filter(|process| !is_named(process));
    let is_healthy = |process: &&ProcessStatus| process.state == ProcessState::Running && process.ready != Some(false);
    let processes = healthy.select(processes, ["process", "processes"], is_healthy);
    let mut text = summary::for_stdout(status, &mut healthy);
    text.extend(mesh.map(|mesh| public_names::render(mesh, &mut healthy)));
    if !is_brief() {
        return Ok(text + &process_table(&processes)? + "\n");
    }
    if !processes.is_empty() {
        text += &(process_table(&processes)? + "\n\n");
    }
    Ok((text + &healthy.line()).trim_end().to_owned() + "\n")
}

fn process_table(processes: &[&ProcessStatus]) -> Result<String> {
    let columns: [table::Column; 8] = [
        ("CLUSTER", |row| table::field(row, "cluster")),
        ("PROCESS", |row| table::field(row, "name")),
        ("ROLE", |row| table::field(row, "role")),
        ("ADDRESS", |row| table::field(row, "address")),
        ("STATE", |row| table::field(row, "state")),
        ("READY", |row| table::field(row, "ready")),
        ("PID", |row| table::field(row, "pid")),
        ("RESTARTS", |row| table::field(row, "restarts")),
    ];
    Layout::ALL.optional(&["ROLE", "PID", "ADDRESS"]).render(&serde_json::to_value(processes)?, &columns)
}

/// Runs `isthmus cluster kill`.
pub async fn kill(target: &MeshTarget, ProcessArgs { cluster, only }: ProcessArgs) -> Result<()> {
    let command = MeshCommand::Kill { cluster: cluster.clone(), processes: only };
    change_processes(target, command, "killed", &cluster).await
}

/// Runs `isthmus cluster start`.
pub async fn start(target: &MeshTarget, ProcessArgs { cluster, only }: ProcessArgs) -> Result<()> {
    let command = MeshCommand::Start { cluster: cluster.clone(), processes: only };
    change_processes(target, command, "started", &cluster).await
}

/// Runs `isthmus cluster restart`.
pub async fn restart(target: &MeshTarget, ProcessArgs { cluster, only }: ProcessArgs) -> Result<()> {
    let command = MeshCommand::Restart { cluster: cluster.clone(), processes: only };
    change_processes(target, command, "restarted", &cluster).await
}

/// Sends a command to `isthmus up`. `outcome` is the field of the response with the number of processes.
async fn change_processes(
    target: &MeshTarget,
    command: MeshCommand,
    outcome: &str,
    cluster: &ClusterName,
) -> Result<()> {
    let response = command_socket::send_command(target.local_state()?, &command).await?;
    let count = response.get(outcome).and_then(Value::as_u64).unwrap_or(0);
    if count == 0 && matches!(command, MeshCommand::Start { .. }) {
        bail!("no process of {cluster} was killed, so there is none to start");
    }
    let noun = if count == 1 { "process" } else { "processes" };
    stdout::write_line(format_args!("{outcome} {count} {noun} of {cluster}"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use isthmus_output::OutputFormat;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_status_that_cannot_be_parsed_is_passed_on_as_json_and_is_an_error_as_a_table() {
        let response = json!({ "mesh": "mesh.test", "clusters": { "of": "a later release" } });
        let mut mesh = Mesh::default();
        mesh.summary.headline = "All is well.".into();
        let described = describe(response.clone(), Some(mesh), OutputArgs { output: OutputFormat::Json });
        let Ok(Description::Document(document)) = described else { panic!("there is no document") };
        let document: Value = serde_json::from_str(&document).unwrap();
        assert_eq!(document["clusters"], response["clusters"]);
        assert_eq!(document["summary"]["headline"], "All is well.");
        let error = describe(response, None, OutputArgs { output: OutputFormat::Table }).err().unwrap();
        assert!(error.to_string().contains("use -o json"), "{error}");
    }

    #[test]
    fn the_table_says_that_the_state_is_not_known_if_no_control_plane_answers() {
        let response = serde_json::to_value(crate::local::live_view::tests::status()).unwrap();
        let described = describe(response, None, OutputArgs { output: OutputFormat::Table });
        let Ok(Description::Tables { situation, .. }) = described else { panic!("there are no tables") };
        assert!(situation.headline.ends_with("the state of the mesh is not known."), "{}", situation.headline);
    }
}
