//! Clients do not notice that they share the connections to a server.

use std::{cell::Cell, future::poll_fn, pin::pin, rc::Rc, task::Poll, time::Duration};

use isthmus_http::{
    Body, Delivery, Exchange, Headers, Method, Refusal, Request, RequestHead, Response, Service, StatusCode, Target,
    Version, http1::Pool, serve,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::LocalSet,
};

use crate::support::{SETTINGS, connect, read_all, read_until, with_proxy, write};

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
const END: &str = "\r\n\r\n";

fn head(method: Method) -> RequestHead {
    let target = Target::new(b"/");
    RequestHead { method, target, version: Version::Http11, scheme: None, headers: Headers::new(), is_upgrade: false }
}

#[tokio::test]
async fn a_connection_on_which_a_body_may_follow_serves_only_its_own_client() {
    for (method, response) in [
        ("HEAD", "200 OK\r\nContent-Length: 4"),
        ("HEAD", "200 OK"),
        ("GET", "204 No Content\r\nContent-Length: 4"),
        ("GET", "304 Not Modified\r\nTransfer-Encoding: chunked"),
    ] {
        with_proxy(async |listener, proxy| {
            let request = format!("{method} / HTTP/1.1{END}");
            let (mut first, mut application) = connect(&listener, proxy, &request).await;
            read_until(&mut application, END).await;
            write(&mut application, &format!("HTTP/1.1 {response}{END}")).await;
            read_until(&mut first, END).await;

            let (mut second, mut other) = connect(&listener, proxy, &format!("GET /second HTTP/1.1{END}")).await;
            assert!(read_until(&mut other, END).await.contains("/second"));
            write(&mut first, &format!("GET /first HTTP/1.1{END}")).await;
            assert!(read_until(&mut application, END).await.contains("/first"), "{method} {response}");
            write(&mut other, OK).await;
            assert_eq!(read_until(&mut second, "ok").await, OK);
        })
        .await;
    }
}

#[tokio::test]
async fn stray_bytes_that_nothing_has_announced_fail_no_request() {
    for (method, stray, expected) in [("POST", "Hello", OK), ("GET", "\r\n", OK), ("GET", "Hello", "Never: ")] {
        with_proxy(async |listener, proxy| {
            let (mut first, mut application) = connect(&listener, proxy, &format!("DELETE / HTTP/1.1{END}")).await;
            read_until(&mut application, END).await;
            write(&mut application, &format!("HTTP/1.1 204 No Content{END}")).await;
            read_until(&mut first, END).await;

            let mut second = TcpStream::connect(proxy).await.unwrap();
            write(&mut second, &format!("{method} / HTTP/1.1{END}")).await;
            read_until(&mut application, END).await;
            write(&mut application, &format!("{stray}{OK}")).await;
            assert!(!read_until(&mut second, expected).await.contains("Hello"));

            // The server has shown that it is careless, so clients no longer share its connections.
            if stray == "Hello" {
                write(&mut first, &format!("GET / HTTP/1.1{END}")).await;
                read_until(&mut listener.accept().await.unwrap().0, END).await;
            }
        })
        .await;
    }
}

#[tokio::test]
async fn a_pool_tells_of_an_idle_connection_and_closes_it_on_request() {
    let (stream, mut server) = tokio::io::duplex(1024);
    let is_told = Rc::new(Cell::new(false));
    let told = Rc::clone(&is_told);
    let pool = Pool::to_server(Box::new(move || told.set(true)));
    server.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    let connection = pool.connection(Box::new(stream), ());
    connection.send(&head(Method::GET), &[], Body::empty(), &Exchange::default()).await.unwrap();
    assert!(is_told.get() && !pool.is_empty());
    let mut closing = pin!(pool.take_oldest().unwrap().close());
    assert!(poll_fn(|context| Poll::Ready(closing.as_mut().poll(context).is_pending())).await);
    server.read_to_end(&mut vec![]).await.unwrap();
    drop(server);
    closing.await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_head_of_a_response_is_acknowledged_at_once_while_its_body_is_missing() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let mut server = listener.accept().await.unwrap().0;
    let socket = socket2::SockRef::from(&stream).try_clone().unwrap();
    // Linux does this by itself once a connection has carried a request.
    socket.set_tcp_quickack(false).unwrap();
    let pool = Pool::to_server(Box::new(|| ()));
    write(&mut server, &format!("HTTP/1.1 200 OK\r\nContent-Length: 2{END}")).await;
    let connection = pool.connection(Box::new(stream), ());
    let mut response = connection.send(&head(Method::GET), &[], Body::empty(), &Exchange::default()).await.unwrap();
    assert!(poll_fn(|context| Poll::Ready(response.body.poll_frame(context).is_pending())).await);
    assert!(socket.tcp_quickack().unwrap());
}

/// Counts its requests, and closes an idle connection in order.
#[derive(Clone, Default)]
struct Sidecar(Rc<Cell<u32>>);

impl Service for Sidecar {
    fn call(&self, _: Request) -> impl Future<Output = Response> + 'static {
        self.0.set(self.0.get() + 1);
        std::future::ready(Response::new(StatusCode::OK))
    }

    fn refuse(&self, refusal: Refusal) -> Response {
        Response::new(refusal.status)
    }

    fn closes_idle_in_order(&self) -> bool {
        true
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_crosses_the_orderly_close_of_an_idle_connection_is_not_processed() {
    let (mut client, stream) = tokio::io::duplex(1024);
    let sidecar = Sidecar::default();
    let serving = serve(Box::new(stream), sidecar.clone(), &SETTINGS, std::future::ready(()));
    let crossing = async {
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
        tokio::time::advance(Duration::from_millis(500)).await;
        let written = client.write_all(b"POST / HTTP/1.1\r\n\r\n").await;
        written.expect("a reset could overtake the close on its way to the client");
    };
    LocalSet::new().run_until(async { tokio::join!(serving, crossing) }).await;
    assert_eq!(sidecar.0.get(), 0);
}

#[tokio::test]
async fn only_an_expected_orderly_close_says_that_a_relayed_request_was_not_processed() {
    for (is_expected, is_orderly, delivery) in
        [(true, true, Delivery::Never), (true, false, Delivery::Possible), (false, true, Delivery::Possible)]
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let pool = Pool::relayed();
        let mut connection = pool.connection(Box::new(stream), ());
        if is_expected {
            connection.expect_orderly_close();
        }
        let closing = async {
            let mut server = listener.accept().await.unwrap().0;
            read_until(&mut server, END).await;
            if is_orderly {
                server.shutdown().await.unwrap();
                read_all(&mut server).await;
            } else {
                server.set_zero_linger().unwrap();
            }
        };
        let head = head(Method::POST);
        let exchange = Exchange::default();
        let (sent, ()) = tokio::join!(connection.send(&head, &[], Body::empty(), &exchange), closing);
        assert_eq!(sent.err().unwrap().delivery, delivery);
    }
}
