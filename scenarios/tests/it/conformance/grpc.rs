//! gRPC's interoperability tests, with the client and the server of gRPC in Go.

use std::{net::SocketAddr, time::Duration};

use tokio::{
    net::TcpStream,
    process::{Child, Command},
};

use crate::{
    conformance::{finish, go_tools::GoTools},
    support::eventually,
};

/// Starts the server that the cases call. It ends with the returned handle.
pub async fn start_server(tools: &GoTools, address: SocketAddr) -> Child {
    let mut command = Command::new(&tools.interop);
    let server = command.args(["server", &address.to_string()]).kill_on_drop(true).spawn().expect("it was built");
    eventually("gRPC's server listens", Duration::from_secs(20), || async {
        TcpStream::connect(address).await?;
        Ok(())
    })
    .await;
    server
}

/// Runs every case, each with a client of its own. Returns those that fail, with the output of the client.
pub async fn run(tools: &GoTools, server: SocketAddr) -> Vec<String> {
    let cases = finish(Command::new(&tools.interop).arg("cases")).await.text;
    assert!(cases.lines().count() > 10, "the names of the cases: {cases}");
    let mut failures = vec![];
    for case in cases.lines() {
        let client = finish(Command::new(&tools.interop).args(["client", &server.to_string(), case])).await;
        if !client.success {
            failures.push(format!("gRPC {case}\n{}", client.text));
        }
    }
    failures
}
