//! What an application does: it asks the DNS of its sidecar, and connects. Servers are named `WORKLOAD.CLUSTER`.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use isthmus_mesh::ports;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    process::Command,
    time::timeout,
};

use crate::support::{RunningMesh, load};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the name in the clusterset of `SERVICE`, or of `WORKLOAD.CLUSTER.SERVICE`.
pub fn host(name: &str) -> String {
    format!("{name}.bookinfo.svc.clusterset.local")
}

pub fn workload_address(mesh: &RunningMesh, cluster: &str, workload: &str) -> IpAddr {
    let cluster = mesh.cluster(cluster);
    cluster.address_of(cluster.workload(workload).expect("the cluster has the workload"))
}

/// Returns the output of `dig` at the sidecar of a cluster's client.
pub async fn dig(mesh: &RunningMesh, cluster: &str, args: &[&str]) -> Result<String> {
    dig_at(mesh.client_proxy(cluster).ip(), args).await
}

/// Returns the output of `dig` at a sidecar or at control.
pub async fn dig_at(server: IpAddr, args: &[&str]) -> Result<String> {
    let mut command = Command::new("dig");
    command.arg(format!("@{server}"));
    command.args(["-p", &ports::DNS.to_string(), "+time=10", "+tries=1"]).args(args);
    let output = command.output().await.expect("dig is installed");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "{text}");
    Ok(text)
}

/// Returns the addresses of a name, in the order of the answer.
pub async fn resolve_all(mesh: &RunningMesh, cluster: &str, name: &str) -> Result<Vec<IpAddr>> {
    let answer = dig(mesh, cluster, &["+short", &host(name)]).await?;
    answer.lines().map(|line| line.parse().with_context(|| format!("{name}: {answer}"))).collect()
}

/// Returns the only address of a name.
pub async fn resolve(mesh: &RunningMesh, cluster: &str, name: &str) -> Result<IpAddr> {
    let addresses = resolve_all(mesh, cluster, name).await?;
    ensure!(addresses.len() == 1, "{name} has the addresses {addresses:?} in {cluster}");
    Ok(addresses[0])
}

pub async fn ensure_no_such_name(mesh: &RunningMesh, cluster: &str, name: &str) -> Result<()> {
    let answer = dig(mesh, cluster, &[&host(name)]).await?;
    ensure!(answer.contains("NXDOMAIN"), "{answer}");
    Ok(())
}

/// Returns the server that answers a request at the explicit proxy with 200.
pub async fn http_server(mesh: &RunningMesh, cluster: &str, name: &str) -> Result<String> {
    let response = load::get(mesh.client_proxy(cluster), &format!("http://{}:9080/", host(name))).await?;
    ensure!(response.status == 200, "{response:?}");
    Ok(format!("{}.{}", response.workload, response.cluster))
}

/// Returns the TCP echo that greets a connection to an address.
pub async fn tcp_server(address: SocketAddr) -> Result<String> {
    read_greeting(&mut BufReader::new(TcpStream::connect(address).await?)).await
}

/// Returns the TCP echo that greets a CONNECT at the explicit proxy.
pub async fn tunnelled_server(mesh: &RunningMesh, cluster: &str, name: &str) -> Result<String> {
    let mut stream = BufReader::new(TcpStream::connect(mesh.client_proxy(cluster)).await?);
    let target = format!("{}:9000", host(name));
    stream.write_all(format!("CONNECT {target} HTTP/1.1\r\nhost: {target}\r\n\r\n").as_bytes()).await?;
    let status = read_line(&mut stream).await?;
    ensure!(status.starts_with("HTTP/1.1 200"), "{target}: {status}");
    while read_line(&mut stream).await? != "\r\n" {}
    read_greeting(&mut stream).await
}

async fn read_greeting(stream: &mut BufReader<TcpStream>) -> Result<String> {
    let greeting: Value = serde_json::from_str(&read_line(stream).await?)?;
    let field = |name: &str| greeting[name].as_str().with_context(|| format!("no {name} in {greeting}"));
    Ok(format!("{}.{}", field("workload")?, field("cluster")?))
}

pub async fn read_line(stream: &mut BufReader<TcpStream>) -> Result<String> {
    let mut line = String::new();
    let length = timeout(ANSWER_TIMEOUT, stream.read_line(&mut line)).await??;
    ensure!(length > 0, "the connection has ended");
    Ok(line)
}
