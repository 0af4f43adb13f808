//! Connects like kubectl: through a context of `--kubeconfig`, of the files in `KUBECONFIG`, or of `~/.kube/config`.

use std::{ffi::OsStr, path::Path};

use futures_util::future::BoxFuture;
use kube::{
    Client, Config,
    config::{KubeConfigOptions, Kubeconfig, KubeconfigError},
};

use crate::forward_proxy::{self, InvalidProxy};

/// Reasons why a context cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ContextError {
    /// A file or a context does not exist or is invalid.
    #[error("cannot connect to Kubernetes with {what}; `kubectl config get-contexts` lists all contexts")]
    Kubeconfig {
        /// The files and the context that were used.
        what: String,
        /// The cause.
        #[source]
        source: KubeconfigError,
    },
    /// The proxy in front of the API server cannot be used.
    #[error(transparent)]
    Proxy(#[from] InvalidProxy),
    /// The client settings in the kubeconfig are invalid.
    #[error("cannot connect to the API server {url}")]
    Client {
        /// URL of the API server.
        url: String,
        /// The cause.
        #[source]
        source: Box<kube::Error>,
    },
}

/// The current context of kubectl; `None` if there is no kubeconfig, or if it sets none.
#[must_use]
pub fn current_context() -> Option<String> {
    read_default().ok()?.current_context.filter(|context| !context.is_empty())
}

/// Creates a client for a context, or for the current one. No request is sent.
///
/// # Errors
/// [`ContextError`].
pub fn client<'a>(
    kubeconfig: Option<&'a Path>,
    context: Option<&'a str>,
) -> BoxFuture<'a, Result<Client, ContextError>> {
    Box::pin(async move {
        let file = kubeconfig.map_or_else(|| "the kubeconfig".into(), |file| format!("kubeconfig {}", file.display()));
        let what = context.map_or_else(|| file.clone(), |context| format!("context {context} of {file}"));
        let wrong = |source| ContextError::Kubeconfig { what, source };
        let options = KubeConfigOptions { context: context.map(ToOwned::to_owned), ..KubeConfigOptions::default() };
        let read = kubeconfig.map_or_else(read_default, Kubeconfig::read_from);
        let kubeconfig = match read {
            Ok(kubeconfig) => kubeconfig,
            Err(error) => return Err(wrong(error)),
        };
        let proxy = forward_proxy::of_context(&kubeconfig, context);
        let mut config = Config::from_custom_kubeconfig(kubeconfig, &options).await.map_err(wrong)?;
        config.proxy_url = forward_proxy::choose(&config.cluster_url, proxy, |name| std::env::var(name).ok())?;
        let url = config.cluster_url.to_string();
        forward_proxy::client(config).map_err(|source| ContextError::Client { url, source: Box::new(source) })
    })
}

fn read_default() -> Result<Kubeconfig, KubeconfigError> {
    // Without any file, the library reads `~/.kube/config` if the list is empty, and otherwise names a missing file.
    read_existing(&std::env::var_os("KUBECONFIG").unwrap_or_default()).unwrap_or_else(Kubeconfig::read)
}

/// Merges a list of files, and skips the missing ones as kubectl does. Returns `None` if all are missing.
fn read_existing(list: &OsStr) -> Option<Result<Kubeconfig, KubeconfigError>> {
    let files = std::env::split_paths(list).filter(|file| file.try_exists().unwrap_or(true));
    files.map(Kubeconfig::read_from).reduce(|merged, next| merged?.merge(next?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_files_are_skipped_and_invalid_ones_are_not() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [("east", "current-context: east"), ("west", "current-context: west"), ("bad", "[")] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let read = |names: &[&str]| {
            read_existing(&std::env::join_paths(names.iter().map(|name| dir.path().join(name))).unwrap())
        };
        assert_eq!(read(&["missing", "east", "west"]).unwrap().unwrap().current_context.unwrap(), "east");
        assert!(read(&["bad", "east"]).unwrap().is_err());
        assert!(read(&["missing"]).is_none() && read(&[]).is_none());
    }
}
