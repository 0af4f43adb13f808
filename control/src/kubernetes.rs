//! What control does on Kubernetes besides reading objects: it shares key material with its replicas through Secrets,
//! reviews the tokens of pods, writes the trust anchors into every namespace, and serves the webhooks.

mod injection_events;
mod injection_values;
mod token_reviewer;
mod webhooks;

use std::{path::Path, sync::Arc};

use isthmus_ca::{
    PluginCa, TokenReviewer,
    plugin::{FileContents, only_ca_entries},
    shared,
};
use isthmus_kubernetes::{
    ApiServerConfig, Client, Topology,
    events::{self, Event},
    namespaces::Namespaces,
    roots_configmap,
    shared_secret::{self, SharedSecret, SharedSecretError},
    state_configmap::StateConfigMap,
    webhook_ca_bundle, webhook_removal,
};
use isthmus_mesh::name::TrustDomain;
use isthmus_runtime::{admin::Certificates, drain::Drain, federation_key};
use prometheus::Registry;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};

use self::{injection_values::InjectionValues, token_reviewer::ApiServerReviewer};
use crate::{
    ca::{
        Authority,
        plugin::{self, Source},
    },
    config::Config,
    error::Error,
    sources::api_server::AmbientChannels,
    tasks::SpawnBoxed,
    webhook::Injector,
};

/// The Secret with the state of the CA.
const CA_SECRET: &str = "isthmus-ca";
/// Its entries: (the required ones, the optional ones).
const CA_ENTRIES: (&[&str], &[&str]) = (
    &[shared::CREDENTIAL_KEYS],
    &[shared::ANCHORS, shared::ROOT, shared::SIGNER, shared::ROTATION, isthmus_ca::plugin::revocations::FILE],
);
/// Entries with a signer. A Secret without a plugin CA needs one of them.
const SIGNING_ENTRIES: &[&str] = &[shared::ROOT, shared::SIGNER];
/// The Secret with the federation key, and its entries. The federation member mounts it.
const FEDERATION_KEY_SECRET: (&str, &[&str]) = ("isthmus-federation-key", &["key.der"]);

/// The connection to the API server, and the plugin CA that was found at the start.
pub struct Kubernetes {
    client: Client,
    namespace: String,
    plugin_entries: Option<FileContents>,
    /// `None`: control serves no webhooks, and no pod is ambient.
    injection: Option<InjectionValues>,
    /// `None` until the pods are known.
    topology: watch::Sender<Option<Arc<Topology>>>,
}

/// Where this process publishes its metrics and certificates.
#[derive(Clone, Copy)]
pub struct Observability<'a> {
    /// Its metrics.
    pub registry: &'a Registry,
    /// The certificates that `/certificates` lists.
    pub certificates: &'a Certificates,
}

impl Kubernetes {
    /// Syncs the shared Secrets with the disk, and creates them if they do not exist.
    ///
    /// # Errors
    /// [`Error::Kubernetes`], [`Error::SharedSecret`], [`Error::PluginCa`], [`Error::Injection`].
    pub async fn open(api_server: &ApiServerConfig, config: &Config, drain: &Drain) -> Result<Self, Error> {
        let cluster = Self {
            client: api_server.client().await?,
            namespace: api_server.namespace.clone(),
            plugin_entries: None,
            injection: config.injection.as_deref().map(InjectionValues::read).transpose()?,
            topology: watch::Sender::new(None),
        };
        let plugin_entries = cluster.find_plugin_entries(config, drain).await?;
        let ca_secret = if plugin_entries.is_some() {
            cluster.shared_secret()
        } else {
            cluster.shared_secret().with_one_of(SIGNING_ENTRIES)
        };
        let cluster = Self { plugin_entries, ..cluster };
        let create_ca = || cluster.plugin_ca(config).and_then(|plugin_ca| Authority::open(config, plugin_ca).map(drop));
        ca_secret.sync_to_dir(&config.ca_dir(), || create_ca().map_err(|error| root_cause(&error)), drain).await?;
        let key_file = config.federation_key();
        let key_secret = cluster.key_secret();
        let dir = key_file.parent().unwrap_or_else(|| Path::new("."));
        key_secret
            .sync_to_dir(
                dir,
                || federation_key::load_or_create(&key_file).map(drop).map_err(|error| error.to_string()),
                drain,
            )
            .await?;
        Ok(cluster)
    }

    /// Returns the entries of Secret `cacerts` if they are valid. If they are invalid, the result is `None` as long as
    /// Secret `isthmus-ca` has a signer; the rotation reports the error later. Without a signer it is an error.
    async fn find_plugin_entries(&self, config: &Config, drain: &Drain) -> Result<Option<FileContents>, Error> {
        // With a signer on disk, control starts without the API server. The rotation reads the Secret once the server
        // responds.
        let is_synced = self.shared_secret().with_one_of(SIGNING_ENTRIES).is_synced(&config.ca_dir());
        let find = |name| shared_secret::wait_for_secret(&self.client, (&self.namespace, name), is_synced, drain);
        let Some(secret) = find(plugin::SECRET_NAME).await? else { return Ok(None) };
        let entries = only_ca_entries(secret.entries);
        match plugin::parse(&self.plugin_source(), &entries, &trust_domain(config)) {
            Ok(_) => Ok(Some(entries)),
            Err(error) => match find(CA_SECRET).await? {
                Some(secret) if SIGNING_ENTRIES.iter().any(|file| secret.entries.contains_key(*file)) => Ok(None),
                _ => Err(error.into()),
            },
        }
    }

    /// Returns the Secret with the state of the CA, which the replicas share.
    #[must_use]
    pub fn shared_secret(&self) -> SharedSecret {
        SharedSecret::new(&self.client, &self.namespace, CA_SECRET, CA_ENTRIES.0)
            .with(CA_ENTRIES.1)
            .with_merge(shared::merge_file)
    }

    /// Returns the Secret with the federation key.
    #[must_use]
    pub fn key_secret(&self) -> SharedSecret {
        SharedSecret::new(&self.client, &self.namespace, FEDERATION_KEY_SECRET.0, FEDERATION_KEY_SECRET.1)
    }

    /// Returns a ConfigMap for state that outlives the pods of control.
    pub(crate) fn state_config_map(&self, name: &'static str) -> StateConfigMap {
        StateConfigMap::new(&self.client, &self.namespace, name)
    }

    /// Returns the plugin CA that was found at the start.
    ///
    /// # Errors
    /// [`Error::PluginCa`].
    pub fn plugin_ca(&self, config: &Config) -> Result<Option<PluginCa>, Error> {
        let parse = |entries| plugin::parse(&self.plugin_source(), entries, &trust_domain(config));
        Ok(self.plugin_entries.as_ref().map(parse).transpose()?)
    }

    /// Returns the source of the plugin CA.
    #[must_use]
    pub fn plugin_source(&self) -> Source {
        Source::Secret(self.client.clone(), self.namespace.clone())
    }

    /// Starts to write Events as this replica, until the drain.
    #[must_use]
    pub fn events(&self, config: &Config, (tasks, drain): (&mut JoinSet<()>, &Drain)) -> mpsc::Sender<Event> {
        events::start(&self.client, &config.common.name, tasks, drain)
    }

    /// Returns the client of the API server.
    #[must_use]
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Returns the reviewer of service account tokens.
    #[must_use]
    pub fn token_reviewer(&self) -> Arc<dyn TokenReviewer> {
        Arc::new(ApiServerReviewer { client: self.client.clone(), topology: self.topology.subscribe() })
    }

    /// Returns the channels by which the source of objects gets the injection settings, and says which pods are ambient.
    #[must_use]
    pub fn ambient_channels(&self) -> AmbientChannels {
        let injection = self.injection.as_ref().map(|values| values.changes.subscribe());
        AmbientChannels { injection, topology: self.topology.clone() }
    }

    /// Starts to write the trust anchors into all namespaces and the webhook configurations, and to serve the webhooks,
    /// until the drain.
    ///
    /// # Errors
    /// [`Error`] if the webhooks cannot be served.
    pub fn start(
        self,
        config: &Config,
        authority: &Authority,
        observability: Observability<'_>,
        roots: watch::Receiver<String>,
        (tasks, drain): (&mut JoinSet<()>, &Drain),
    ) -> Result<(), Error> {
        let Self { client, namespace, injection, topology, .. } = self;
        let namespaces = Namespaces::watch(&client, tasks, drain);
        if let Some(values) = injection {
            let failures = injection_events::start(&client, &config.common.name, tasks, drain);
            let known = namespaces.clone();
            let injector = Injector::new(Arc::clone(&values.current), Arc::new(move |name: &str| known.labels(name)));
            let injector = injector.with_failures(failures).with_topology(topology.subscribe());
            webhooks::start(config, injector, authority, observability, (tasks, drain))?;
            tasks.spawn_boxed(values.follow(drain.clone()));
        }
        tasks.spawn_boxed(roots_configmap::run(client.clone(), namespaces.clone(), roots.clone(), drain.clone()));
        tasks.spawn_boxed(webhook_removal::run(client.clone(), namespace, namespaces));
        tasks.spawn_boxed(webhook_ca_bundle::run(client, roots, drain.clone()));
        Ok(())
    }
}

/// Returns the cause, which names the file. The outer error only adds that the CA cannot be opened.
fn root_cause(error: &Error) -> String {
    match error {
        Error::Ca { source, .. } => source.to_string(),
        other => other.to_string(),
    }
}

fn trust_domain(config: &Config) -> TrustDomain {
    config.common.cluster.trust_domain(&config.common.mesh)
}

impl From<SharedSecretError> for Error {
    fn from(error: SharedSecretError) -> Self {
        Self::SharedSecret(Box::new(error))
    }
}
