//! Connects to the API server with the pod's service account or with a kubeconfig file.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use futures_util::future::BoxFuture;
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use kube::{
    Client, Config,
    client::ClientBuilder,
    config::{KubeConfigOptions, Kubeconfig},
};
use serde::{Deserialize, Serialize};

use crate::{
    coredns::CorednsConfig,
    forward_proxy::{self, InvalidProxy},
    request_metrics::CountingLayer,
};

/// Watches are renewed after this time, so that a dead connection is noticed soon.
pub(crate) const WATCH_TIMEOUT: Duration = Duration::from_secs(45);
/// A response without data for this long is aborted; must be longer than [`WATCH_TIMEOUT`].
const READ_TIMEOUT: Duration = Duration::from_secs(50);

/// Which API server to use, and for what.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct ApiServerConfig {
    /// A kubeconfig file; `None` uses the pod's service account.
    pub kubeconfig: Option<PathBuf>,
    /// A context of the kubeconfig; `None` uses its current context.
    pub context: Option<String>,
    /// The namespace of the mesh's own objects.
    pub namespace: String,
    /// The namespaces whose Secrets and ConfigMaps are read for certificates; `None`: all.
    pub secret_namespaces: Option<BTreeSet<String>>,
    /// The namespaces in which proxies are deployed for Gateways; `None`: all.
    pub gateway_namespaces: Option<BTreeSet<String>>,
    /// If true, an operation is refused unless the API server confirms its user.
    pub require_login: bool,
    /// Where the leader keeps the block for `clusterset.local`; `None`: the configuration of CoreDNS is left alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub coredns: Option<CorednsConfig>,
    /// The settings of the cluster proxy; `None`: it is off, and control writes no Services for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_proxy: Option<ClusterProxyConfig>,
}

impl Default for ApiServerConfig {
    /// Uses the pod's service account and the namespace `isthmus-system`.
    fn default() -> Self {
        Self {
            kubeconfig: None,
            context: None,
            namespace: SYSTEM_NAMESPACE.into(),
            secret_namespaces: None,
            gateway_namespaces: None,
            require_login: false,
            coredns: None,
            cluster_proxy: None,
        }
    }
}

/// What control does for the cluster proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterProxyConfig {
    /// The most Services that control writes for imports and their pods.
    pub max_services: usize,
}

impl Default for ClusterProxyConfig {
    /// Each Service takes a cluster IP, and the exports of other clusters must not use up the local range.
    fn default() -> Self {
        Self { max_services: 1000 }
    }
}

/// Reasons why no client can be created. An API server that does not respond is not one of them: requests are retried.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The process does not run in a pod.
    #[error(
        "this process runs in no pod with a service account, so it does not know the API server; run it in a pod \
         that mounts its service account token, or name a kubeconfig file"
    )]
    NotInPod(#[source] Box<kube::config::InClusterError>),
    /// The kubeconfig cannot be used.
    #[error("kubeconfig {} is invalid; `kubectl --kubeconfig {0} config view` shows its content", file.display())]
    Kubeconfig {
        /// Path of the kubeconfig.
        file: PathBuf,
        /// The cause.
        source: Box<kube::config::KubeconfigError>,
    },
    /// A context without a kubeconfig file.
    #[error("context {0:?} is set without a kubeconfig file; name the file too")]
    ContextWithoutKubeconfig(String),
    /// The proxy in front of the API server cannot be used.
    #[error(transparent)]
    Proxy(#[from] InvalidProxy),
    /// Certificates or keys are invalid.
    #[error("cannot connect to the API server {url}: its certificate authority or the client certificate is invalid")]
    InvalidConfig {
        /// URL of the API server.
        url: String,
        /// The cause.
        source: Box<kube::Error>,
    },
}

impl ApiServerConfig {
    /// Creates a client, without sending a request.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn client(&self) -> BoxFuture<'_, Result<Client, ClientError>> {
        Box::pin(async move {
            let mut config = match (&self.kubeconfig, &self.context) {
                (None, Some(context)) => return Err(ClientError::ContextWithoutKubeconfig(context.clone())),
                (None, None) => Config::incluster().map_err(|source| ClientError::NotInPod(Box::new(source)))?,
                (Some(file), context) => {
                    let wrong = |source| ClientError::Kubeconfig { file: file.clone(), source: Box::new(source) };
                    let options = KubeConfigOptions { context: context.clone(), ..KubeConfigOptions::default() };
                    let kubeconfig = Kubeconfig::read_from(file).map_err(wrong)?;
                    let proxy = forward_proxy::of_context(&kubeconfig, context.as_deref());
                    let mut config = Config::from_custom_kubeconfig(kubeconfig, &options).await.map_err(wrong)?;
                    config.proxy_url =
                        forward_proxy::choose(&config.cluster_url, proxy, |name| std::env::var(name).ok())?;
                    config
                }
            };
            config.read_timeout = Some(READ_TIMEOUT);
            let url = config.cluster_url.to_string();
            let client = ClientBuilder::try_from(config);
            let client = client.map_err(|source| ClientError::InvalidConfig { url, source: Box::new(source) })?;
            Ok(client.with_layer(&CountingLayer).build())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn refused(access: ApiServerConfig) -> String {
        match access.client().await {
            Ok(_) => panic!("{access:?} was accepted"),
            Err(error) => error.to_string(),
        }
    }

    #[tokio::test]
    async fn an_incomplete_configuration_is_rejected_with_a_remedy() {
        let alone = refused(ApiServerConfig { context: Some("east".into()), ..ApiServerConfig::default() }).await;
        assert!(alone.contains("\"east\"") && alone.contains("name the file too"), "{alone}");
        let nowhere =
            refused(ApiServerConfig { kubeconfig: Some("/nowhere/config".into()), ..ApiServerConfig::default() }).await;
        assert!(nowhere.contains("/nowhere/config"), "{nowhere}");
        let no_pod = refused(ApiServerConfig::default()).await;
        assert!(no_pod.contains("name a kubeconfig file"), "{no_pod}");
    }

    #[tokio::test]
    async fn an_unknown_context_is_named_in_the_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "apiVersion: v1\nkind: Config\ncontexts: []\nclusters: []\nusers: []\n").unwrap();
        let access = ApiServerConfig {
            kubeconfig: Some(file.path().into()),
            context: Some("west".into()),
            ..ApiServerConfig::default()
        };
        let error = access.client().await.err().unwrap();
        let cause = std::error::Error::source(&error).unwrap().to_string();
        assert!(cause.contains("west"), "{error}: {cause}");
    }
}
