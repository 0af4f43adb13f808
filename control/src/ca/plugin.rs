//! Reads a plugin CA: a certificate authority that an operator provides in a Secret or a directory.

use std::{
    path::{Path, PathBuf},
    time::SystemTime,
};

use isthmus_ca::{
    Ca, PluginCa, PluginCaError,
    plugin::{ENTRIES, FileContents, only_ca_entries, revocations},
};
use isthmus_kubernetes::{
    Client,
    events::{Event, Regarding},
    shared_secret,
};
use isthmus_mesh::name::TrustDomain;
use isthmus_runtime::disk;

use crate::config::Config;

/// The name of the Secret, as in Istio.
pub const SECRET_NAME: &str = "cacerts";

/// Where a plugin CA is read from.
#[derive(Clone)]
pub enum Source {
    /// Secret `cacerts` in this namespace, which is control's.
    Secret(Client, String),
    /// A directory.
    Directory(PathBuf),
}

impl Source {
    /// Returns the name of the source for messages.
    #[must_use]
    pub fn location(&self) -> String {
        match self {
            Self::Secret(_, namespace) => format!("Secret {namespace}/{SECRET_NAME}"),
            Self::Directory(dir) => format!("directory {}", dir.display()),
        }
    }

    /// Returns true for a directory. Unlike an outage of the API server, a failure to read it does not pass by itself.
    pub(super) fn is_directory(&self) -> bool {
        matches!(self, Self::Directory(_))
    }

    /// Reads the source. Returns `None` if there is no plugin CA.
    ///
    /// # Errors
    /// The reason why it cannot be read.
    pub async fn read(&self) -> Result<Option<SourceContent>, String> {
        let content = self.read_all().await?.map(|all| SourceContent { entries: only_ca_entries(all.entries), ..all });
        Ok(content.filter(|content| matches!(self, Self::Secret(..)) || !content.entries.is_empty()))
    }

    /// As [`Source::read`], with the entries that do not belong to the signer.
    pub(super) async fn read_all(&self) -> Result<Option<SourceContent>, String> {
        let dir = match self {
            Self::Secret(client, namespace) => {
                let content = shared_secret::find_secret(client, namespace, SECRET_NAME)
                    .await
                    .map_err(|error| error.to_string())?;
                return Ok(content.map(|secret| SourceContent { entries: secret.entries, uid: secret.uid }));
            }
            Self::Directory(dir) => dir,
        };
        let mut entries = FileContents::new();
        for name in ENTRIES.into_iter().chain([revocations::ENTRY]) {
            if let Some(bytes) = disk::read(dir.join(name)).map_err(|error| error.to_string())? {
                entries.insert(name.to_owned(), bytes);
            }
        }
        Ok(Some(SourceContent { entries, uid: String::new() }))
    }

    /// Returns the Event for a rejected plugin CA in a Secret with this UID. For a directory there is none.
    pub(super) fn rejection_event(&self, uid: &str, note: &str) -> Option<Event> {
        let Self::Secret(_, namespace) = self else { return None };
        let regarding = Regarding {
            api_version: "v1".into(),
            kind: "Secret".into(),
            namespace: namespace.clone(),
            name: SECRET_NAME.into(),
            uid: uid.to_owned(),
        };
        let note = format!("{note} (the previous certificate authority keeps signing)");
        Some(Event { regarding, reason: "AuthorityRefused", action: "Sign", note })
    }
}

/// The content of a source.
pub struct SourceContent {
    /// The certificate, its key, the root and the chain, by file name.
    pub entries: FileContents,
    /// The UID of the Secret; empty for a directory.
    pub uid: String,
}

/// Returns the plugin CA in a directory when control starts. If it is invalid, the result is `None` as long as another
/// signer exists; the rotation reports the error later. Without another signer it is an error.
///
/// # Errors
/// [`PluginCaError`].
pub async fn read_at_startup(dir: &Path, config: &Config) -> Result<Option<PluginCa>, PluginCaError> {
    let (source, trust_domain) =
        (Source::Directory(dir.to_owned()), config.common.cluster.trust_domain(&config.common.mesh));
    // Files that cannot be read are reported as missing.
    let entries = source.read().await.ok().flatten().map(|content| content.entries).unwrap_or_default();
    let has_signer = Ca::exists_in(&config.ca_dir())
        || PluginCa::load(&config.ca_dir(), &trust_domain, SystemTime::now()).is_ok_and(|saved| saved.is_some());
    match parse(&source, &entries, &trust_domain) {
        Err(_) if has_signer => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Parses and checks the entries of a source.
///
/// # Errors
/// [`PluginCaError`].
pub fn parse(source: &Source, entries: &FileContents, trust_domain: &TrustDomain) -> Result<PluginCa, PluginCaError> {
    PluginCa::read(&source.location(), entries, trust_domain, SystemTime::now())
}
