//! The backend of `protocols` and `memory`: one nginx with a port for each protocol, which serves files.
//!
//! The path of a request names the size of the response. A request with a body is answered only when all of the body
//! has arrived, so that an upload is complete when its response is.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};

use crate::{
    grpc,
    http::{self, Target},
    nginx_config,
    process::Process,
    traffic::{Pattern, Protocol, SMALL, TRANSFER_SIZES, Traffic},
    workspace::{self, Workspace, address},
};

/// The running backend.
#[derive(Debug)]
pub struct Backend {
    /// Its address.
    pub address: Ipv4Addr,
    files: PathBuf,
    _process: Process,
}

impl Backend {
    /// Writes the files and starts nginx.
    ///
    /// # Errors
    /// Fails if a file cannot be written or nginx does not answer.
    pub fn start(workspace: &Workspace) -> Result<Self> {
        let directory = workspace.directory("file-backend")?;
        let files = workspace.directory("file-backend/files")?;
        for bytes in TRANSFER_SIZES.into_iter().chain([SMALL]) {
            // Only gRPC gives the framing a meaning, so all protocols can use the same files.
            let file = files.join(bytes.to_string());
            fs::write(&file, grpc::messages(bytes)?).with_context(|| format!("cannot write {}", file.display()))?;
        }
        let address = address(0, 2);
        let servers = Protocol::ALL.map(|protocol| server(address, protocol, &files));
        let config = nginx_config::write(&directory, 1, &servers.join("\n"))?;
        let mut command = Command::new(&workspace.tools.nginx);
        command.args(nginx_config::arguments(&directory, &config));
        let mut process = Process::start("file-backend", &directory, &mut command)?;
        wait_until_reachable(address.into(), || process.check())?;
        Ok(Self { address, files, _process: process })
    }

    /// The file with a body of `bytes`.
    #[must_use]
    pub fn file(&self, bytes: usize) -> PathBuf {
        self.files.join(bytes.to_string())
    }
}

/// The path that a request of this traffic has.
#[must_use]
pub fn path(traffic: Traffic) -> String {
    let bytes = traffic.response_bytes();
    if traffic.request_bytes().is_some() { format!("/bench.Files/Post{bytes}") } else { format!("/{bytes}") }
}

/// Waits until the backend answers at `address`, which may be that of a proxy; `check` fails if a process has exited.
///
/// # Errors
/// Fails if HTTP/1.1, TCP or gRPC does not get the backend's response.
pub fn wait_until_reachable(address: IpAddr, mut check: impl FnMut() -> Result<()>) -> Result<()> {
    let at = |protocol: Protocol| SocketAddr::from((address, protocol.port()));
    for protocol in [Protocol::Http1, Protocol::Tcp] {
        let target = Target { address: at(protocol), host: at(protocol).to_string() };
        http::wait_for_body(&target, &workspace::body(), &mut check)?;
    }
    grpc::check_call(at(Protocol::Grpc), &path(Traffic::small(Protocol::Grpc, Pattern::Concurrent)), SMALL)
}

fn server(address: Ipv4Addr, protocol: Protocol, files: &Path) -> String {
    let port = protocol.port();
    let files = files.display();
    let body = workspace::body();
    let http2 = if protocol.is_http2() { "http2" } else { "" };
    // gRPC servers send no content-length. nginx leaves it out if something is put before the body, even nothing.
    let grpc = "default_type application/grpc; add_trailer grpc-status 0; addition_types *; add_before_body /empty;";
    let file_directives = if protocol == Protocol::Grpc { grpc } else { "" };
    // nginx answers without waiting for the body unless a module needs it, as `mirror` does. It serves no file to a POST
    // request, so the file is the page of the resulting 404.
    let post = |bytes| {
        format!(
            "location = /bench.Files/Post{bytes} {{ mirror /empty; log_not_found off; error_page 404 =200 /{bytes}; }}"
        )
    };
    let posts: Vec<_> = TRANSFER_SIZES.into_iter().chain([SMALL]).map(post).collect();
    let posts = posts.join("\n");
    format!(
        "server {{ listen {address}:{port} {http2}; root {files}; keepalive_requests 100000000;
           sendfile on; open_file_cache max=16; open_file_cache_errors on;
           client_max_body_size 2m; client_body_buffer_size 2m;
           location = / {{ return 200 \"{body}\"; }}
           location = /empty {{ return 200 \"\"; }}
           location / {{ {file_directives} }}
           {posts} }}"
    )
}
