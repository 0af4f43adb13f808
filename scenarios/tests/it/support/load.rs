//! A load of requests that are each due at a fixed time. Latency is measured from that time, so that requests delayed by a
//! stall are included.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{net::TcpStream, task::JoinHandle};

use super::pace::spawn_at_rate;

/// Requests per second during a failure. A test needs only some requests in each phase, while a benchmark, which is a
/// release build, measures under load.
pub const RATE: u32 = if cfg!(debug_assertions) { 25 } else { 500 };
/// Requests per second of the control load, which calls a local service and so shows stalls of the machine.
pub const CONTROL_RATE: u32 = if cfg!(debug_assertions) { 10 } else { 50 };

/// Result of one request.
#[derive(Clone, Debug)]
pub struct Sample {
    /// When it was due, since the start of the load.
    pub due: Duration,
    /// Time from when it was due to the last byte of the response.
    pub latency: Duration,
    /// HTTP status; 0 if there was no response.
    pub status: u16,
    /// `x-served-cluster` of the response.
    pub cluster: String,
    /// `x-served-by` of the response.
    pub workload: String,
    /// Why there was no response.
    pub error: String,
}

impl Sample {
    pub fn is_failure(&self) -> bool {
        !(200..300).contains(&self.status)
    }
}

/// Where requests are sent.
#[derive(Clone)]
pub struct Target {
    /// Explicit proxy of the sidecar.
    pub proxy: SocketAddr,
    /// Absolute URL.
    pub url: String,
    /// Requests per second.
    pub rate: u32,
}

/// Load that runs until it is stopped.
pub struct Load {
    started_at: Instant,
    stop: Arc<AtomicBool>,
    samples: Arc<Mutex<Vec<Sample>>>,
    task: JoinHandle<()>,
}

/// The request that is repeated.
#[derive(Clone)]
struct RequestTemplate {
    target: Target,
    /// Body of a POST; `None` for a GET.
    body: Option<Bytes>,
}

impl Load {
    /// Starts to send GET requests.
    pub fn start(target: Target) -> Self {
        Self::spawn(RequestTemplate { target, body: None })
    }

    /// Starts to send POST requests with this body.
    pub fn post(target: Target, body: &'static str) -> Self {
        Self::spawn(RequestTemplate { target, body: Some(Bytes::from_static(body.as_bytes())) })
    }

    fn spawn(template: RequestTemplate) -> Self {
        let started_at = Instant::now();
        let stop = Arc::new(AtomicBool::new(false));
        let samples = Arc::new(Mutex::new(Vec::new()));
        let task = tokio::spawn(send_at_rate(template, started_at, Arc::clone(&stop), Arc::clone(&samples)));
        Self { started_at, stop, samples, task }
    }

    /// Time since the start.
    pub fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Returns the results of requests that were due at or after `since`.
    pub fn since(&self, since: Duration) -> Vec<Sample> {
        self.samples.lock().iter().filter(|sample| sample.due >= since).cloned().collect()
    }

    /// Stops the load, waits for pending requests, and returns all results.
    pub async fn finish(mut self) -> Vec<Sample> {
        self.stop.store(true, Ordering::Relaxed);
        (&mut self.task).await.expect("the task does not panic");
        std::mem::take(&mut self.samples.lock())
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

type IdleConnections = Arc<Mutex<Vec<SendRequest<Full<Bytes>>>>>;

async fn send_at_rate(
    template: RequestTemplate,
    started_at: Instant,
    stop: Arc<AtomicBool>,
    samples: Arc<Mutex<Vec<Sample>>>,
) {
    let idle: IdleConnections = IdleConnections::default();
    spawn_at_rate(template.target.rate, &stop, |due_at| {
        let template = template.clone();
        let idle = Arc::clone(&idle);
        let samples = Arc::clone(&samples);
        async move {
            let mut sample = match tokio::time::timeout(Duration::from_secs(20), send_once(&template, &idle)).await {
                Ok(Ok(sample)) => sample,
                Ok(Err(error)) => failed_sample(format!("{error:#}")),
                Err(_) => failed_sample("no response within 20 s".into()),
            };
            sample.due = due_at;
            sample.latency = started_at.elapsed().saturating_sub(due_at);
            samples.lock().push(sample);
        }
    })
    .await;
}

fn failed_sample(error: String) -> Sample {
    Sample {
        due: Duration::ZERO,
        latency: Duration::ZERO,
        status: 0,
        cluster: String::new(),
        workload: String::new(),
        error,
    }
}

async fn send_once(
    RequestTemplate { target, body }: &RequestTemplate,
    idle: &IdleConnections,
) -> anyhow::Result<Sample> {
    let idle_sender = idle.lock().pop();
    let mut sender = match idle_sender {
        Some(sender) if sender.is_ready() => sender,
        _ => connect(target.proxy).await?,
    };
    let method = if body.is_some() { http::Method::POST } else { http::Method::GET };
    let request = http::Request::builder().method(method).uri(&target.url);
    let request = request.body(body.clone().map_or_else(Full::default, Full::new))?;
    let response = sender.send_request(request).await?;
    let text =
        |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
    let (cluster, workload, status) = (text("x-served-cluster"), text("x-served-by"), response.status().as_u16());
    let body = response.into_body().collect().await?.to_bytes();
    if sender.ready().await.is_ok() {
        idle.lock().push(sender);
    }
    let error = if status < 300 { String::new() } else { String::from_utf8_lossy(&body).into_owned() };
    Ok(Sample { cluster, workload, status, error, ..failed_sample(String::new()) })
}

async fn connect(proxy: SocketAddr) -> anyhow::Result<SendRequest<Full<Bytes>>> {
    let stream = TcpStream::connect(proxy).await?;
    stream.set_nodelay(true)?;
    let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender)
}

/// Sends GET requests through a sidecar's explicit proxy, one at a time, on a persistent connection.
pub struct Client {
    proxy: SocketAddr,
    idle: IdleConnections,
}

impl Client {
    pub fn new(proxy: SocketAddr) -> Self {
        Self { proxy, idle: IdleConnections::default() }
    }

    pub async fn get(&self, url: &str) -> anyhow::Result<Sample> {
        let target = Target { proxy: self.proxy, url: url.into(), rate: 1 };
        let template = RequestTemplate { target, body: None };
        let started_at = Instant::now();
        let mut sample = tokio::time::timeout(Duration::from_secs(20), send_once(&template, &self.idle)).await??;
        sample.latency = started_at.elapsed();
        Ok(sample)
    }
}

/// Sends one GET request through a sidecar's explicit proxy.
pub async fn get(proxy: SocketAddr, url: &str) -> anyhow::Result<Sample> {
    Client::new(proxy).get(url).await
}

/// Number of samples per key.
pub fn count_by<'a>(samples: &'a [Sample], key: impl Fn(&'a Sample) -> &'a str) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    for sample in samples {
        *counts.entry(key(sample)).or_default() += 1;
    }
    counts
}

/// Maximum latency.
pub fn max_latency(samples: &[Sample]) -> Duration {
    samples.iter().map(|sample| sample.latency).max().unwrap_or_default()
}

/// A request that an endpoint has not answered within this time is sent to another one.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);

/// Number of requests that may be answered by another cluster although no traffic was moved: if the machine stalls for
/// longer than [`RESPONSE_TIMEOUT`], all pending requests are retried elsewhere.
pub fn max_retried_elsewhere(stall: Duration, rate: u32) -> usize {
    if stall > RESPONSE_TIMEOUT { (stall.as_secs_f64() * f64::from(rate)) as usize } else { 0 }
}

/// Requests with a higher latency count as slow, if the control load was faster.
const MIN_SLOW_LATENCY: Duration = Duration::from_millis(250);
/// Disturbed time is counted in intervals of this length.
const INTERVAL: Duration = Duration::from_millis(20);

/// Total time in which requests failed or were slow, compared with the maximum latency of the control load.
pub fn disturbed_time(samples: &[Sample], control: Duration) -> Duration {
    let limit = MIN_SLOW_LATENCY.max(control);
    let slow_or_failed = samples.iter().filter(|sample| sample.is_failure() || sample.latency > limit);
    let mut intervals: Vec<_> = slow_or_failed.map(|sample| sample.due.as_millis() / INTERVAL.as_millis()).collect();
    intervals.sort_unstable();
    intervals.dedup();
    INTERVAL * u32::try_from(intervals.len()).unwrap_or(u32::MAX)
}
