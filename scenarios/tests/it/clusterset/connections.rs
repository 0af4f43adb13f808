//! TCP connections of us-west to pods that are down, drained or ruled out.

use std::io::ErrorKind;

use anyhow::ensure;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, BufReader},
    net::{TcpListener, TcpStream},
    process::Command,
    time::timeout,
};

use super::{
    TIMEOUT,
    clients::{read_line, resolve, tcp_server, workload_address},
    manifests::{apply, exported_echo, exported_headless, object, remove, tcp_port},
};
use crate::support::{RunningMesh, binary, eventually};

pub async fn a_pod_without_a_server_refuses_connections(mesh: &RunningMesh) {
    apply(mesh, "us-east", "stopped", &exported_headless("stopped", "echo", &[json!({"name": "tcp", "port": 9200})]));
    let connect = || async {
        let address = resolve(mesh, "us-west", "echo-v1-b.us-east.stopped").await?;
        anyhow::Ok(TcpStream::connect((address, 9200)).await.map(drop).map_err(|error| error.kind()))
    };
    eventually("the pod refuses connections", TIMEOUT, || async {
        ensure!(connect().await? == Err(ErrorKind::ConnectionRefused));
        Ok(())
    })
    .await;
    let _server = TcpListener::bind((workload_address(mesh, "us-east", "echo-v1-b"), 9200)).await.unwrap();
    eventually("the pod accepts connections", TIMEOUT, || async {
        ensure!(connect().await?.is_ok());
        Ok(())
    })
    .await;
    remove(mesh, "us-east", "stopped");
}

pub async fn the_drain_of_a_zone_counts_and_closes_connections(mesh: &RunningMesh) {
    apply(mesh, "eu-west", "pool", &exported_echo("pool", &[tcp_port()]));
    let connection = connect_to(mesh, "echo-v1-a").await;
    let trace = isthmus(mesh, "trace curl@us-west pool.bookinfo:9000").await;
    assert!(trace.contains("eu-west"), "{trace}");
    let zone = "eu-west --zone eu-west-a";
    isthmus(mesh, &format!("cluster drain {zone}")).await;
    wait_for_status(mesh, "not complete, open connections: 1").await;
    let policy = json!({"services": {"names": ["pool"]}, "connections": {"closeOver": "0s"}});
    apply(mesh, "us-west", "pool-policy", &[object("isthmus.dev/v1alpha1", "FailoverPolicy", "pool", policy)]);
    assert_reset(connection).await;
    isthmus(mesh, &format!("cluster undrain {zone}")).await;
}

pub async fn a_rejected_policy_is_reported_and_still_closes_connections(mesh: &RunningMesh) {
    let connection = connect_to(mesh, "echo-v2-b").await;
    let policy = json!({"services": {"names": ["pool"]}, "constraints": {"never": ["eu-west"]}, "spill": "Sometimes"});
    apply(mesh, "us-west", "pool-policy", &[object("isthmus.dev/v1alpha1", "FailoverPolicy", "pool", policy)]);
    assert_reset(connection).await;
    wait_for_status(mesh, "us-west rejects pool-policy.yaml").await;
    remove(mesh, "us-west", "pool-policy");
    remove(mesh, "eu-west", "pool");
}

/// Connects to the Service `pool` until this workload answers.
async fn connect_to(mesh: &RunningMesh, workload: &str) -> BufReader<TcpStream> {
    eventually(&format!("{workload} answers"), TIMEOUT, || async {
        ensure!(tcp_server((resolve(mesh, "us-west", "pool").await?, 9000).into()).await?.starts_with(workload));
        Ok(())
    })
    .await;
    let address = resolve(mesh, "us-west", "pool").await.unwrap();
    for _attempt in 0..100 {
        let mut connection = BufReader::new(TcpStream::connect((address, 9000)).await.unwrap());
        if read_line(&mut connection).await.unwrap().contains(workload) {
            return connection;
        }
    }
    panic!("no further connection reaches {workload}");
}

async fn assert_reset(mut connection: BufReader<TcpStream>) {
    let end = timeout(TIMEOUT, connection.read_u8()).await.expect("the connection is closed");
    assert_eq!(end.unwrap_err().kind(), ErrorKind::ConnectionReset);
}

async fn wait_for_status(mesh: &RunningMesh, text: &str) {
    eventually(&format!("the status says {text:?}"), TIMEOUT, || async {
        let status = isthmus(mesh, "failover status").await;
        ensure!(status.contains(text), "{status}");
        Ok(())
    })
    .await;
}

async fn isthmus(mesh: &RunningMesh, line: &str) -> String {
    let mut command = Command::new(binary());
    let output = command.args(line.split(' ')).arg("--state-dir").arg(mesh.dir.path()).output().await.unwrap();
    assert!(output.status.success(), "isthmus {line}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}
