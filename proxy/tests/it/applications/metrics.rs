//! What Prometheus reads from sidecars.

use axum::{Router, routing::get};
use http::{StatusCode, header::CONTENT_TYPE};
use isthmus_mesh::statement::Protocol;
use isthmus_proxy::ApplicationMetrics;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::support::{
    Cluster, Config, PORT, Sidecar, eventually,
    http::{Gate, ok, send},
    metric,
    ways::{Ways, application_address},
};

#[tokio::test]
async fn both_sidecars_name_the_host_that_was_called_and_count_bytes_of_an_open_connection() {
    let address = application_address(236, 0);
    let http = Gate::open().application((address, 0).into(), "details").await;
    let tcp = TcpListener::bind((address, 0)).await.unwrap();
    let targets = [(PORT, http.port()), (9000, tcp.local_addr().unwrap().port())];
    tokio::spawn(async move {
        while let Ok((stream, _)) = tcp.accept().await {
            let (mut from, mut to) = stream.into_split();
            tokio::spawn(async move { tokio::io::copy(&mut from, &mut to).await });
        }
    });
    let ways = Ways::start(236, &[(PORT, Protocol::Http), (9000, Protocol::Tcp)], &[(0, targets.into())]).await;
    let (client, server) = (&ways.clients[0].1, &ways.servers[0]);
    for host in ["details.bookinfo.svc.cluster.local", "details.bookinfo.svc.clusterset.local"] {
        let (url, label) = (format!("http://{host}:{PORT}/"), format!("destination_service=\"{host}\""));
        eventually("an answer", || ok(client.port(15080), &url)).await;
        let mut open = TcpStream::connect(client.port(15080)).await.unwrap();
        open.write_all(format!("CONNECT {host}:9000 HTTP/1.1\r\nHost: {host}:9000\r\n\r\n").as_bytes()).await.unwrap();
        open.read_u8().await.unwrap();
        open.write_all(b"hello").await.unwrap();
        for sidecar in [client, server] {
            eventually("the metrics", || async {
                let text = sidecar.metrics().await;
                let names = ["istio_requests_total", "istio_tcp_received_bytes_total", "istio_tcp_sent_bytes_total"];
                let [requests, bytes @ ..] = names.map(|name| metric(&text, name, &label));
                if requests > 0 && bytes == [5, 5] { Ok(()) } else { Err(text) }
            })
            .await;
        }
    }
}

#[tokio::test]
async fn the_metrics_of_the_application_follow_in_its_format_and_its_failure_costs_no_others() {
    let application = Router::new()
        .route("/text", get("process_open_fds 7\n"))
        .route("/open", get(([(CONTENT_TYPE, "application/openmetrics-text")], "orders_total 7\n# EOF\n")))
        .route("/broken", get((StatusCode::INTERNAL_SERVER_ERROR, "<html>")))
        .route("/silent", get(std::future::pending::<()>));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, application).into_future());
    let cluster = Cluster::new("east", 238);
    for (index, path, seconds, up, end) in [
        (1, "text", 60.0, 1, "\nprocess_open_fds 7\n"),
        (2, "/open", 60.0, 1, "\norders_total 7\n# EOF\n"),
        (3, "/broken", 60.0, 0, "\n# EOF\n"),
        (4, "/silent", 0.01, 0, "\n# EOF\n"),
    ] {
        let application_metrics = Some(ApplicationMetrics { port: address.port(), path: path.into() });
        let config = cluster.sidecar_config(&format!("app-{index}"), "app", index, vec![]);
        let sidecar = Sidecar::start(Config { application: address.ip(), application_metrics, ..config });
        let request = format!(
            "GET /stats/prometheus HTTP/1.0\r\nAccept: application/openmetrics-text\r\n\
             X-Prometheus-Scrape-Timeout-Seconds: {seconds}\r\n\r\n"
        );
        let text = eventually("a scrape", || send(sidecar.port(15020), request.as_bytes())).await;
        assert!(
            text.ends_with(end) && text.contains(&format!("\nisthmus_proxy_application_scrape_up {up}\n")),
            "{text}"
        );
        assert_eq!(text.matches("# EOF").count(), text.matches("content-type: application/openmetrics").count());
        assert!(text.contains("\nisthmus_proxy_process_open_fds ") && !text.contains("\nprocess_threads"), "{text}");
        assert!(sidecar.metrics().await.contains("\nprocess_threads "), "/metrics has the sidecar's alone");
    }
}
