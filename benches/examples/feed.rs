//! Measures control and one sidecar in a mesh with many services and sidecars:
//! `cargo run --release -p isthmus-benches --example feed -- target/release/isthmus --services 1000 --sidecars 600`.
//!
//! It starts control with services of one cluster, lets the streams of all sidecars come at once from this process, waits
//! while nothing changes, restarts control, and then starts a real sidecar that calls ten services. It prints resident
//! memory in MiB, CPU time in cores, and what the sidecars received.

mod support;

use std::{
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use clap::Parser;
use isthmus_benches::{
    http::{self, Target},
    process::Process,
};
use isthmus_mesh::{name::SpiffeId, ports};
use isthmus_runtime::{config::Common, drain::Drain, enrolment, grpc, identity::Identity, tls::AllowedPeers};
use isthmus_wire::{
    buckets,
    feed::{Ack, FeedRequest, FeedResponse, Hello, Registration, Role, feed_client::FeedClient, feed_request::Request},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use self::support::Mesh;

/// Time limit of each step.
const TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Parser)]
struct Arguments {
    /// The program `isthmus`.
    binary: PathBuf,
    /// The services of the cluster.
    #[arg(long, default_value_t = 1000)]
    services: u64,
    /// The sidecars that come at once.
    #[arg(long, default_value_t = 600)]
    sidecars: u64,
    /// For how long nothing changes, in seconds.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
}

/// What all streams received.
#[derive(Default)]
struct Received {
    bytes: AtomicU64,
    /// Streams that have everything.
    synced: AtomicU64,
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let directory = tempfile::tempdir()?;
    let mesh = Mesh::prepare(directory.path().to_owned(), arguments.binary.clone(), arguments.services)?;
    let mut control = mesh.start("control", |_| ())?;
    let identity = mesh.enrol().await?;
    let received = Arc::new(Received::default());
    for index in 0..arguments.sidecars {
        tokio::spawn(follow(identity.clone(), mesh.control(), index, Arc::clone(&received)));
    }
    wait_synced(&received, arguments.sidecars, &mut control).await?;
    print("all sidecars came at once", &control, &received)?;
    let before = control.cpu()?;
    tokio::time::sleep(Duration::from_secs(arguments.seconds)).await;
    let cores = (control.cpu()? - before) / Duration::from_secs(arguments.seconds.max(1)).as_secs_f64();
    println!("while nothing changes: {cores:.3} cores");
    print("after that", &control, &received)?;
    drop(control);
    received.synced.store(0, Relaxed);
    let mut control = mesh.start("control", |_| ())?;
    wait_synced(&received, arguments.sidecars, &mut control).await?;
    print("control restarted", &control, &received)?;
    let sidecar = mesh.start("client.sidecar", |_| ())?;
    mesh.call(arguments.services.min(10)).await?;
    tokio::time::sleep(Duration::from_secs(arguments.seconds)).await;
    println!(
        "a sidecar that calls ten services: resident {} MiB, of which anonymous {} MiB, peak {} MiB",
        sidecar.memory("VmRSS")?,
        sidecar.memory("RssAnon")?,
        sidecar.memory("VmHWM")?
    );
    Ok(())
}

async fn wait_synced(received: &Received, sidecars: u64, control: &mut Process) -> Result<()> {
    let began = Instant::now();
    while received.synced.load(Relaxed) < sidecars {
        control.check()?;
        if began.elapsed() > TIMEOUT {
            bail!("only {} of {sidecars} sidecars have everything", received.synced.load(Relaxed));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    println!("{sidecars} sidecars have everything after {:.1} s", began.elapsed().as_secs_f64());
    Ok(())
}

fn print(what: &str, control: &Process, received: &Received) -> Result<()> {
    let (resident, peak) = (control.memory("VmRSS")?, control.memory("VmHWM")?);
    println!("{what}: resident {resident} MiB, peak {peak} MiB; sent {} MiB", received.bytes.swap(0, Relaxed) >> 20);
    Ok(())
}

/// Keeps a stream open like the sidecar of a workload, but remembers only digests of what it has.
async fn follow(identity: Identity, control: SocketAddr, index: u64, received: Arc<Received>) {
    let (mut run, mut digests) = (String::new(), vec![0_u64; buckets::COUNT]);
    loop {
        let hello = Hello {
            wire_min: 1,
            wire_max: *isthmus_wire::WIRE_VERSIONS.end(),
            role: Role::Proxy.into(),
            name: format!("load-{index}"),
            digests: if run == buckets::CONTENT_RUN { digests.clone() } else { vec![] },
            run: run.clone(),
            replaces_buckets: true,
            reads_telemetry: true,
            ..Hello::default()
        };
        let _ = stream(&identity, control, hello, &received, |response| {
            for resource in &response.upserts {
                let slot = buckets::bucket_of(&resource.key).and_then(|bucket| digests.get_mut(bucket));
                let digest = buckets::digest_of(&resource.key, resource.version);
                slot.into_iter().for_each(|sum| *sum = sum.wrapping_add(digest));
            }
            run.clone_from(&response.run);
        })
        .await;
        tokio::time::sleep(Duration::from_millis(100 + index % 100)).await;
    }
}

async fn stream(
    identity: &Identity,
    control: SocketAddr,
    hello: Hello,
    received: &Received,
    mut apply: impl FnMut(&FeedResponse),
) -> Result<()> {
    let peer = AllowedPeers::only(SpiffeId::system(identity.spiffe().trust_domain(), "control")?);
    let mut client = FeedClient::new(grpc::channel(identity, control, peer)).max_decoding_message_size(16 << 20);
    let (requests, outgoing) = mpsc::channel(4);
    let registration = Registration {
        workload: hello.name.clone(),
        namespace: "bench".into(),
        labels: [("app".into(), "load".into())].into(),
        inbound: "127.0.0.1:15006".into(),
        state: "ready".into(),
        weight: 1,
        ..Registration::default()
    };
    requests.send(FeedRequest { request: Some(Request::Hello(hello)) }).await?;
    requests.send(FeedRequest { request: Some(Request::Registration(registration)) }).await?;
    let mut responses = client.stream(ReceiverStream::new(outgoing)).await?.into_inner();
    let mut has_synced = false;
    while let Some(response) = responses.message().await? {
        let bytes: usize = response.upserts.iter().map(|resource| resource.key.len() + resource.body.len()).sum();
        received.bytes.fetch_add(bytes as u64, Relaxed);
        apply(&response);
        if response.synced && !std::mem::replace(&mut has_synced, true) {
            received.synced.fetch_add(1, Relaxed);
        }
        requests.send(FeedRequest { request: Some(Request::Ack(Ack { nonce: response.nonce })) }).await?;
    }
    Ok(())
}

impl Mesh {
    fn control(&self) -> SocketAddr {
        self.address_of("control", ports::CONTROL)
    }

    /// Returns the identity of the load, which all streams share.
    async fn enrol(&self) -> Result<Identity> {
        let cluster = "bench".parse()?;
        let request = isthmus_ca::enrol::EnrolmentRequest {
            trust_domain: self
                .plan
                .mesh
                .as_str()
                .parse()
                .map(|mesh| isthmus_mesh::name::ClusterName::trust_domain(&cluster, &mesh))?,
            namespace: "bench",
            service_account: "load",
            workload: "load",
            ttl: Duration::from_secs(3600),
            control: &self.control().to_string(),
        };
        let file = self.directory.join("enrolment.json");
        let ca = self.state.process_dir(&cluster, "control").join("ca");
        isthmus_ca::enrol::mint(&ca, &request)?.write(&file)?;
        let common = Common {
            mesh: self.plan.mesh.clone(),
            cluster,
            locality: Default::default(),
            name: "load".into(),
            address: [127, 0, 0, 1].into(),
            state_dir: self.directory.join("load"),
            enrolment: Some(file.into()),
            admin: None,
            log: None,
        };
        Ok(enrolment::enrol(&common, &Drain::new()).await?)
    }

    /// Calls some services through the sidecar until it knows them. Nothing serves them, so the answer is an error of the
    /// sidecar.
    async fn call(&self, services: u64) -> Result<()> {
        let address = self.address_of("client.sidecar", ports::EXPLICIT_PROXY);
        for index in 0..services {
            let target = Target { address, host: format!("s{index}.bench.svc.cluster.local") };
            let began = Instant::now();
            while !http::get(&target, "/").is_ok_and(|response| response.starts_with("HTTP/1.1 503")) {
                if began.elapsed() > TIMEOUT {
                    bail!("the sidecar does not know {}: {:?}", target.host, http::get(&target, "/"));
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }
}
