//! Configuration files of nginx, which is both the backend and one of the proxies.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Connections of a worker. The backend has one for each idle TCP connection of `memory`.
const CONNECTIONS: usize = 16_384;

/// Writes an nginx configuration with these server blocks.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn write(directory: &Path, workers: usize, servers: &str) -> Result<PathBuf> {
    let (path, dir) = (directory.join("nginx.conf"), directory.display());
    let text = format!(
        "user root; daemon off; worker_processes {workers}; pid {dir}/pid; error_log {dir}/error.log warn;
events {{ worker_connections {CONNECTIONS}; }}
http {{ access_log off; keepalive_timeout 300s; default_type text/plain; client_body_temp_path {dir}/t1; proxy_temp_path {dir}/t2;
fastcgi_temp_path {dir}/t3; uwsgi_temp_path {dir}/t4; scgi_temp_path {dir}/t5;
{servers} }}\n"
    );
    std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}

/// Arguments that start nginx with a configuration in its own directory.
#[must_use]
pub fn arguments(directory: &Path, config: &Path) -> Vec<String> {
    let arguments = ["-p".to_owned(), directory.display().to_string(), "-c".to_owned(), config.display().to_string()];
    arguments.into_iter().chain(["-e".to_owned(), directory.join("error.log").display().to_string()]).collect()
}
