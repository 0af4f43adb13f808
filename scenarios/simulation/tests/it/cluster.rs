//! One installation of a cluster: its keys, its files, and its two processes while they run.

use std::{collections::BTreeSet, path::PathBuf, sync::Arc};

use axum::{
    body::{self, Body},
    http::Request,
};
use futures_util::FutureExt;
use isthmus_federation::{Error, admin, member::Member};
use isthmus_runtime::{drain::Drain, federation_key, identity::Identity, listen, trust::TrustRoots};
use rustls_pki_types::CertificateDer;
use serde_json::json;
use tempfile::TempDir;
use tokio::{sync::watch, task::JoinHandle};
use tower::ServiceExt;

use crate::{
    authority::{Authority, MESH},
    bug::Bug,
    control::{Control, Setup},
    network::Addresses,
    process::Process,
};

/// The services that clusters export. Every cluster always exports the first.
pub const SERVICES: [&str; 4] = ["cart", "orders", "search", "stock"];

/// A state directory, in memory if possible.
pub struct Volume(TempDir);

impl Volume {
    pub fn empty() -> Self {
        Self(tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap())
    }

    pub fn snapshot(&self) -> Self {
        let copy = Self::empty();
        for file in std::fs::read_dir(self.0.path()).unwrap().flatten() {
            // A temporary file may be gone by now.
            let _ = std::fs::copy(file.path(), copy.0.path().join(file.file_name()));
        }
        copy
    }
}

pub struct RunningMember {
    current: admin::PendingMember,
    serving: JoinHandle<Result<(), Error>>,
    identity: Identity,
    process: Process,
}

pub struct Cluster {
    pub name: String,
    pub member: Option<RunningMember>,
    pub control: Option<Control>,
    pub member_files: Volume,
    pub control_files: Volume,
    /// Earlier snapshots of the two volumes.
    pub older_member_files: Volume,
    pub older_control_files: Volume,
    pub authority: Authority,
    pub exports: BTreeSet<String>,
    /// The public federation key.
    pub key: Vec<u8>,
    pub is_ejected: bool,
    pub key_file: PathBuf,
    _secrets: Volume,
    addresses: Addresses,
    bug: Option<Bug>,
}

impl Cluster {
    pub fn new(name: String, addresses: Addresses, bug: Option<Bug>) -> Self {
        let secrets = Volume::empty();
        let key_file = secrets.0.path().join("federation.key");
        Self {
            name,
            member: None,
            control: None,
            member_files: Volume::empty(),
            control_files: Volume::empty(),
            older_member_files: Volume::empty(),
            older_control_files: Volume::empty(),
            authority: Authority::generate(),
            exports: [SERVICES[0].to_owned()].into(),
            key: federation_key::load_or_create(&key_file).unwrap().public(),
            is_ejected: false,
            key_file,
            _secrets: secrets,
            addresses,
            bug,
        }
    }

    fn identity(&self, component: &str) -> Identity {
        let leaf = self.authority.issue(&self.name, component);
        let trust = TrustRoots::for_domain(leaf.spiffe.trust_domain(), [self.authority.root.clone()]);
        Identity::new(leaf, trust)
    }

    /// Starts the processes that are down.
    pub fn start(&mut self) {
        self.start_control();
        if self.member.is_some() {
            return;
        }
        let config = json!({
            "common": {
                "mesh": MESH, "cluster": self.name, "locality": { "region": "here", "zone": "zone" },
                "name": "federation", "address": self.addresses.member.ip(), "state_dir": self.member_files.0.path(),
            },
            "federation_key": self.key_file,
            "advertise": [self.addresses.gateway],
            "timing": { "heartbeat_ms": 300, "election_min_ms": 1000, "election_max_ms": 2000 },
        });
        let config = serde_json::from_value(config).unwrap();
        let process = Process::new(&self.name);
        let identity = self.identity("federation");
        let listener = process.enter(|| listen::tcp(self.addresses.member)).unwrap();
        let (opened, current) = watch::channel(None);
        let on_open = move |member| drop(opened.send_replace(Some(member)));
        let serving =
            process.spawn(isthmus_federation::serve(config, identity.clone(), listener, on_open, Drain::new()));
        self.member = Some(RunningMember { current, serving, identity, process });
    }

    pub fn start_control(&mut self) -> &Control {
        if self.control.is_none() {
            let control = Control::start(Setup {
                cluster: &self.name,
                state_dir: self.control_files.0.path(),
                addresses: self.addresses,
                identity: self.identity("control"),
                key: federation_key::load_or_create(&self.key_file).unwrap(),
                key_file: &self.key_file,
                bug: self.bug,
            });
            control.export(&self.exports);
            self.control = Some(control);
        }
        self.control.as_ref().unwrap()
    }

    pub fn kill(&mut self) {
        self.kill_member();
        self.control = None;
    }

    /// Ends the member, and leaves its files as a crash does. Dropping it would close its databases in good order.
    pub fn kill_member(&mut self) {
        self.replace_member_files(self.member_files.snapshot());
    }

    pub fn replace_member_files(&mut self, files: Volume) {
        self.member = None;
        self.member_files = files;
    }

    pub fn replace_control_files(&mut self, files: Volume) {
        self.control = None;
        self.control_files = files;
    }

    /// Gives the running processes these roots, and new certificates from the current authority.
    pub fn renew(&self, roots: &[CertificateDer<'static>]) {
        if let Some(member) = &self.member {
            member.identity.set_local_roots(roots.to_vec());
            member.identity.set_leaf(self.authority.issue(&self.name, "federation"));
        }
        if let Some(control) = &self.control {
            control.identity.set_local_roots(roots.to_vec());
            control.identity.set_leaf(self.authority.issue(&self.name, "control"));
            control.publish_roots();
        }
    }

    /// Runs both processes for one turn. Returns the error if the member has stopped by itself.
    pub fn tick(&mut self) -> Option<Error> {
        self.control.iter().for_each(Control::tick);
        if self.bug == Some(Bug::EjectionForgotten)
            && let Some(member) = self.open_member()
        {
            for mut record in member.store.members().into_iter().filter(|record| record.ejected) {
                // The store accepts the entry only if it seems to be of another installation.
                record.original_key = b"another installation".to_vec();
                record.ejected = false;
                member.store.update_member(MESH, record);
            }
        }
        let member = self.member.as_mut()?;
        member.process.tick();
        let stopped = (&mut member.serving).now_or_never()?.unwrap();
        self.kill_member();
        stopped.err()
    }

    pub fn open_member(&self) -> Option<Arc<Member>> {
        self.member.as_ref()?.current.borrow().clone()
    }

    /// Sends a request to the admin routes of the member, unless it is down.
    pub fn request(&self, method: &str, path: &str, body: Vec<u8>) -> Option<JoinHandle<Result<Vec<u8>, String>>> {
        let member = self.member.as_ref()?;
        let request = Request::builder().method(method).uri(path).header("content-type", "application/json");
        let response = admin::routes(member.current.clone()).oneshot(request.body(Body::from(body)).unwrap());
        Some(member.process.spawn(async move {
            let (head, body) = response.await.unwrap().into_parts();
            let body = body::to_bytes(body, usize::MAX).await.unwrap().to_vec();
            if head.status.is_success() { Ok(body) } else { Err(String::from_utf8(body).unwrap()) }
        }))
    }
}
