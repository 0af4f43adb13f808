//! What all proxies share: a directory, loopback addresses, and the backend.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::{
    certificates::Certificates,
    http::{self, Target},
    nginx_config,
    process::Process,
    tools::Tools,
};

/// Length of the body of every response.
pub const BODY_BYTES: usize = 100;

/// Second octet of all addresses, 127.x; clusters of `isthmus up` use other ones.
const LOOPBACK_OCTET: u8 = 201;

/// The environment in which proxies run.
#[derive(Debug)]
pub struct Workspace {
    /// Paths of the programs.
    pub tools: Tools,
    /// Certificates for proxies without a CA.
    pub certificates: Certificates,
    /// Address of the backend.
    pub backend: SocketAddr,
    // Fields are dropped in this order: the process before its directory.
    _backend: Process,
    directory: TempDir,
}

impl Workspace {
    /// Creates the directory and the certificates, and starts the backend.
    ///
    /// # Errors
    /// Fails if one of these steps does.
    pub fn prepare(tools: Tools) -> Result<Self> {
        let directory = TempDir::with_prefix("isthmus-bench-").context("cannot make a directory for the run")?;
        let certificates = Certificates::create(directory.path())?;
        let backend = SocketAddr::from((address(0, 1), 9080));
        let mut process = start_backend(&tools.nginx, directory.path(), backend)?;
        let target = Target { address: backend, host: "backend".to_owned() };
        http::wait_for_body(&target, &body(), || process.check())?;
        Ok(Self { tools, certificates, backend, _backend: process, directory })
    }

    /// Creates a directory for one process.
    ///
    /// # Errors
    /// Fails if it cannot be created.
    pub fn directory(&self, name: &str) -> Result<PathBuf> {
        let path = self.directory.path().join(name);
        std::fs::create_dir_all(&path).with_context(|| format!("cannot make {}", path.display()))?;
        Ok(path)
    }

    /// Creates a directory without the files that earlier processes left in it.
    ///
    /// # Errors
    /// Fails if it cannot be emptied or created.
    pub fn empty_directory(&self, name: &str) -> Result<PathBuf> {
        let path = self.directory(name)?;
        std::fs::remove_dir_all(&path).with_context(|| format!("cannot remove {}", path.display()))?;
        self.directory(name)
    }
}

/// The address 127.201.`group`.`host`.
#[must_use]
pub fn address(group: u8, host: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, LOOPBACK_OCTET, group, host)
}

/// The body of every correct response.
#[must_use]
pub fn body() -> String {
    "x".repeat(BODY_BYTES)
}

fn start_backend(nginx: &Path, directory: &Path, at: SocketAddr) -> Result<Process> {
    let directory = directory.join("backend");
    std::fs::create_dir_all(&directory)?;
    let server =
        format!("server {{ listen {at}; keepalive_requests 100000000; location / {{ return 200 \"{}\"; }} }}", body());
    let config = nginx_config::write(&directory, 1, &server)?;
    Process::start("backend", &directory, Command::new(nginx).args(nginx_config::arguments(&directory, &config)))
}
