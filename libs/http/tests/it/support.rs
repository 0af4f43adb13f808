//! A proxy between a client and an application that exchange bytes, so that tests see what arrives.

use std::{
    future::{Future, poll_fn},
    net::SocketAddr,
    pin::pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use isthmus_http::{
    Body, Refusal, Request, Response, Service, Settings, StatusCode, http1, http2,
    memory::{self, Budget},
    serve,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::OnceCell,
};

pub const SETTINGS: Settings =
    Settings { idle_timeout: Duration::from_secs(60), head_timeout: Duration::from_secs(60), max_streams: 4000 };

/// Forwards requests to the application, by the version that the client speaks.
#[derive(Clone)]
pub struct Forward {
    application: SocketAddr,
    pool: Rc<http1::Pool<()>>,
    /// The connection of all requests for the host `shared`. Other HTTP/2 requests have one each.
    shared: Rc<OnceCell<http2::Connection<()>>>,
}

impl Service for Forward {
    fn call(&self, request: Request) -> impl Future<Output = Response> + 'static {
        let this = self.clone();
        async move {
            let Request { head, body, exchange } = request;
            let sent = if head.version == isthmus_http::Version::Http2 {
                let connect = async || {
                    let stream = TcpStream::connect(this.application).await.unwrap();
                    stream.set_nodelay(true).unwrap();
                    http2::Connection::new(Box::new(stream), (), http2::Settings::Unknown).await.unwrap()
                };
                let cell = if head.headers.text_of("host") == "shared" { this.shared } else { Rc::default() };
                let connection = cell.get_or_init(connect).await;
                connection.send(&head, &[], body, &exchange).await
            } else {
                let connection = match this.pool.take_for(&exchange, Duration::from_secs(60), false) {
                    Some(connection) => connection,
                    None => {
                        let stream = TcpStream::connect(this.application).await.unwrap();
                        this.pool.connection(Box::new(stream), ())
                    }
                };
                connection.send(&head, &[], body, &exchange).await
            };
            sent.unwrap_or_else(|error| Response {
                body: Body::from_bytes(Bytes::from(format!("{:?}: {error}", error.delivery))),
                ..Response::new(StatusCode::BAD_GATEWAY)
            })
        }
    }

    fn refuse(&self, refusal: Refusal) -> Response {
        Response { body: Body::from_bytes(refusal.detail.into()), ..Response::new(refusal.status) }
    }
}

/// Runs a test with a proxy in front of an application. `test` gets the application's listener and the proxy's address.
pub async fn with_proxy<T: Future<Output = ()>>(test: impl FnOnce(TcpListener, SocketAddr) -> T) {
    let local = tokio::task::LocalSet::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let application = listener.local_addr().unwrap();
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = proxy.local_addr().unwrap();
    local.spawn_local(async move {
        let pool = Rc::new(http1::Pool::to_server(Box::new(|| ())));
        let service = Forward { application, pool, shared: Rc::default() };
        loop {
            let (client, _) = proxy.accept().await.unwrap();
            client.set_nodelay(true).unwrap();
            let service = service.clone();
            isthmus_http::task::spawn(async move {
                serve(Box::new(client), service, &SETTINGS, std::future::pending()).await;
            });
        }
    });
    let limited = tokio::time::timeout(Duration::from_secs(120), test(listener, address));
    local.run_until(limited).await.expect("the test hangs");
}

/// As [`with_proxy`], for the proxy of a pod that has this budget.
pub async fn with_budget<T: Future<Output = ()>>(
    budget: &Arc<Budget>,
    test: impl FnOnce(TcpListener, SocketAddr) -> T,
) {
    let mut running = pin!(with_proxy(test));
    poll_fn(|context| memory::within(budget, || running.as_mut().poll(context))).await;
}

/// Connects a client to the proxy, sends its request, and returns it with the application's side.
pub async fn connect(listener: &TcpListener, proxy: SocketAddr, request: &str) -> (TcpStream, TcpStream) {
    let mut client = TcpStream::connect(proxy).await.unwrap();
    write(&mut client, request).await;
    (client, listener.accept().await.unwrap().0)
}

/// Reads until the other side has sent this text.
pub async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut all = vec![];
    while !all.ends_with(end.as_bytes()) {
        let mut byte = [0];
        let read = stream.read(&mut byte).await.unwrap_or_default();
        assert!(read > 0, "the connection ended after {:?}, before {end:?}", String::from_utf8_lossy(&all));
        all.push(byte[0]);
    }
    String::from_utf8_lossy(&all).into_owned()
}

/// Reads until the other side closes its half.
pub async fn read_all(stream: &mut TcpStream) -> String {
    let mut all = vec![];
    let ended = stream.read_to_end(&mut all).await;
    let text = String::from_utf8_lossy(&all).into_owned();
    if ended.is_err() { text + "<reset>" } else { text }
}

pub async fn write(stream: &mut TcpStream, text: &str) {
    stream.write_all(text.as_bytes()).await.unwrap();
}
