//! `isthmus join`.

use std::{net::SocketAddr, time::Duration};

use anyhow::{Context, Result, ensure};
use isthmus_access::target::MeshTarget;
use isthmus_args::{JoinInstallArgs, MemberSelector};
use isthmus_base::membership::Token;
use isthmus_client::federation;
use isthmus_install::install;
use isthmus_mesh::name::ClusterName;
use isthmus_output::{OutputArgs, stderr, stdout, table::field};
use serde_json::Value;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the name under which a cluster joins: the wanted name, or else the only name in the token.
pub fn cluster_name(token: &Token, wanted: Option<&ClusterName>) -> Result<ClusterName> {
    let names = &token.cluster;
    let Some(wanted) = wanted else {
        return names
            .parse()
            .ok()
            .with_context(|| format!("the token is for {names}; name this cluster with --cluster"));
    };
    ensure!(
        token.is_for(wanted.as_str()),
        "the token is for cluster {names}, not for {wanted}; correct --cluster, or make a token with `isthmus token \
         create --cluster {wanted}`"
    );
    Ok(wanted.clone())
}

/// Installs the mesh if that is necessary, and returns the admin address of the member that is to join.
pub async fn prepare(
    target: &MeshTarget,
    selector: &MemberSelector,
    token: &Token,
    wanted: Option<&ClusterName>,
    options: JoinInstallArgs,
) -> Result<SocketAddr> {
    let is_selected = selector.member.is_some() || selector.at.is_some() || matches!(target, MeshTarget::Kubernetes(_));
    let name = match cluster_name(token, wanted) {
        Ok(name) => name,
        // An installed member knows its name.
        Err(error) if wanted.is_none() && is_selected && options.image.is_none() && options.set.is_empty() => {
            return target.member_address(selector, None).await.context(error);
        }
        Err(error) => return Err(error),
    };
    install::install_before_join(target, selector, (name.as_str(), token.mesh.as_str()), options).await?;
    let member = target.member_address(selector, Some(name.as_str())).await?;
    if wanted.is_some() {
        let installed = field(&federation::status(member).await?, "cluster");
        ensure!(
            installed == name.as_str(),
            "this cluster is installed as {installed}, not as {name}; correct --cluster"
        );
    }
    Ok(member)
}

/// Joins, and meanwhile says on standard error what the member waits for.
pub async fn with_progress(member: SocketAddr, token: &Token, advertise: &[String]) -> Result<Value> {
    let text = token.encode();
    let mut joining = std::pin::pin!(federation::join(member, &text, advertise));
    let mut last = None;
    loop {
        let step = tokio::select! {
            response = &mut joining => return response,
            step = next_step(member, &token.issuer) => step,
        };
        if let Some(step) = step.filter(|step| last.as_ref() != Some(step)) {
            stderr::write_line(&step);
            last = Some(step);
        }
    }
}

async fn next_step(member: SocketAddr, issuer: &str) -> Option<String> {
    tokio::time::sleep(PROGRESS_INTERVAL).await;
    let status = federation::status(member).await.ok()?;
    if !status.get("joined")?.as_bool()? {
        return Some(format!("waiting for {issuer} to admit this cluster"));
    }
    Some(format!("catching up: {}", status.get("waiting_for")?.as_str()?))
}

/// Prints the result of a join.
pub fn print(response: &Value, token: &Token, output: OutputArgs) {
    let is_set = |key: &str| response.get(key) == Some(&Value::Bool(true));
    let cluster = field(response, "cluster");
    let Token { mesh, issuer, .. } = token;
    stdout::write_line(if !output.is_table() {
        // The steps of an installation may have come before it.
        output.record(response.to_string())
    } else if is_set("reconnected") {
        format!("{cluster} is a member of mesh {mesh} already, and has reached {issuer} at the address in the token")
    } else if is_set("unchanged") {
        format!("{cluster} is a member of mesh {mesh} already")
    } else {
        format!("{cluster} joined mesh {mesh}")
    });
}
