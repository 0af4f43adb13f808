//! `isthmus check-pod`: the program of a test pod. It answers HTTP requests, calls a Service as an application would, and
//! prints a report after each round.

use std::{
    fs, io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use futures_util::future::join_all;
use isthmus_kubernetes::coredns::query::{self, Answer};
use isthmus_mesh::family;
use isthmus_output::stdout;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream, lookup_host},
    time::{sleep, timeout},
};

use super::report::{Call, Outcome, POD_PORT, Report, SERVICE_PORT};

const INTERVAL: Duration = Duration::from_millis(500);
/// The time for one lookup or call.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The most bytes that are read of a request or a response.
const MAX_MESSAGE: u64 = 16 << 10;
/// The body of the response to a request in which the server's proxy names the client.
const AUTHENTICATED: &str = "authenticated";
const DNS_PORT: u16 = 53;

/// Runs the program of a test pod of `isthmus check --live`, until the pod is deleted.
///
/// # Errors
/// If it cannot listen.
pub async fn run(service: &str) -> Result<()> {
    let [ipv4, ipv6] = family::LOOPBACKS.map(|address| SocketAddr::new(family::unspecified(address), POD_PORT));
    // The first address serves both families. The second is for a kernel without IPv6.
    let listener = TcpListener::bind([ipv6, ipv4].as_slice()).await;
    tokio::spawn(serve(listener.with_context(|| format!("cannot listen on port {POD_PORT}"))?));
    loop {
        let (zone, calls) = tokio::join!(attempt(query_zone()), call_all(service));
        stdout::write_line(serde_json::to_string(&Report { zone, calls })?);
        sleep(INTERVAL).await;
    }
}

async fn attempt<T>(work: impl Future<Output = Result<T>>) -> Result<T, String> {
    let result = timeout(TIMEOUT, work).await.map_err(|_| format!("no answer within {} s", TIMEOUT.as_secs()))?;
    result.map_err(|error| format!("{error:#}"))
}

async fn serve(listener: TcpListener) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(timeout(TIMEOUT, answer(stream)));
    }
}

async fn answer(mut stream: TcpStream) -> io::Result<()> {
    let (reader, mut writer) = stream.split();
    let mut lines = BufReader::new(reader.take(MAX_MESSAGE)).lines();
    let mut body = "anonymous";
    while let Some(line) = lines.next_line().await?.filter(|line| !line.is_empty()) {
        if line.to_ascii_lowercase().starts_with("x-forwarded-client-cert:") {
            body = AUTHENTICATED;
        }
    }
    let response = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    writer.write_all(response.as_bytes()).await
}

async fn query_zone() -> Result<()> {
    let resolv_conf = fs::read_to_string("/etc/resolv.conf").context("cannot read /etc/resolv.conf")?;
    let server = resolv_conf.lines().find_map(|line| line.strip_prefix("nameserver")?.trim().parse::<IpAddr>().ok());
    let server = server.context("the pod has no nameserver")?;
    for question in [query::SOA, query::VERSION] {
        if query::ask(SocketAddr::new(server, DNS_PORT), question).await? == Answer::Record {
            return Ok(());
        }
    }
    bail!("the nameserver {server} does not know the zone")
}

async fn call_all(service: &str) -> Result<Vec<Call>, String> {
    let addresses = attempt(async { Ok(lookup_host((service, SERVICE_PORT)).await?) }).await?;
    let calls = addresses.map(|address| async move {
        Call { address: address.ip(), outcome: attempt(call(service, address)).await.unwrap_or_else(Outcome::Failed) }
    });
    Ok(join_all(calls).await)
}

async fn call(service: &str, address: SocketAddr) -> Result<Outcome> {
    let mut stream = TcpStream::connect(address).await?;
    // A load balancer in the socket also forges the result of getpeername(2), but not this table.
    let table = if address.is_ipv4() { "/proc/net/tcp" } else { "/proc/net/tcp6" };
    let sockets = fs::read_to_string(table).with_context(|| format!("cannot read {table}"))?;
    if is_translated(&sockets, stream.local_addr()?.port()) {
        return Ok(Outcome::Translated);
    }
    stream.write_all(format!("GET / HTTP/1.1\r\nhost: {service}\r\nconnection: close\r\n\r\n").as_bytes()).await?;
    let mut response = vec![];
    stream.take(MAX_MESSAGE).read_to_end(&mut response).await?;
    Ok(outcome_of(&String::from_utf8_lossy(&response)))
}

/// Returns true if the socket with this local port leads to the port of a pod, and not to that of the Service.
fn is_translated(sockets: &str, local_port: u16) -> bool {
    let leads_to = |remote_port: u16| {
        sockets.lines().any(|line| {
            let addresses = line.split_whitespace().skip(1).take(2);
            let ports = addresses.filter_map(|address| u16::from_str_radix(address.split_once(':')?.1, 16).ok());
            ports.eq([local_port, remote_port])
        })
    };
    // A connection from the proxy to this pod's server may have the same local port.
    leads_to(POD_PORT) && !leads_to(SERVICE_PORT)
}

fn outcome_of(response: &str) -> Outcome {
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((response, ""));
    match head.split_whitespace().nth(1) {
        Some("200") if body.contains(AUTHENTICATED) => Outcome::Authenticated,
        Some("200") => Outcome::Anonymous,
        Some("403") => Outcome::Denied,
        Some(status) => Outcome::Failed(format!("status {status}, {}", body.trim())),
        None => Outcome::Failed("the connection was closed without a response".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_call_is_anonymous_unless_the_server_is_told_the_clients_identity() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener));
        assert_eq!(call("a", address).await.unwrap(), Outcome::Anonymous);
        assert_eq!(call("a\r\nX-Forwarded-Client-Cert: URI=b", address).await.unwrap(), Outcome::Authenticated);
    }

    #[test]
    fn an_error_of_a_proxy_keeps_its_reason() {
        assert_eq!(
            outcome_of("HTTP/1.1 503 x\r\n\r\nno endpoint\n"),
            Outcome::Failed("status 503, no endpoint".into())
        );
        assert_eq!(outcome_of("HTTP/1.1 403 Forbidden\r\n\r\n"), Outcome::Denied);
        assert!(matches!(outcome_of(""), Outcome::Failed(_)));
    }

    #[test]
    fn the_table_of_sockets_shows_a_load_balancer_in_the_socket() {
        let to_pod = "   0: 0501290A:9C40 0601290A:1F90 01 00000000:00000000\n";
        let to_service = "   1: 0501290A:9C40 07003D0A:0050 01 00000000:00000000\n";
        assert!(is_translated(to_pod, 40000));
        assert!(!is_translated(to_pod, 40001));
        assert!(!is_translated(&format!("{to_pod}{to_service}"), 40000));
    }
}
