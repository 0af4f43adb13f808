//! Keeps a value where every later run of control finds it: in a file, or on Kubernetes, where each pod has files of its
//! own, in a ConfigMap.

use std::{error::Error, path::PathBuf, time::Duration};

use isthmus_kubernetes::state_configmap::StateConfigMap;
use isthmus_runtime::disk;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{sync::watch, task::spawn_blocking};

use super::{
    copy,
    store::{Request, Response},
};

const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How often a value that does not change is looked for. If it has been deleted, the next start would lack it.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

type Failure = Box<dyn Error + Send + Sync>;

/// A value that a [`Backend`] keeps.
pub(crate) trait Durable:
    Clone + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static
{
    const FILE: &str;
    /// The chart must let control write it.
    const CONFIG_MAP: &str;
    /// The version of the stored format.
    const VERSION: u32;
    /// True if a second file has the value too. That suits only a value whose older versions do no harm.
    const HAS_COPY: bool = false;

    /// Takes what must not be overwritten of the stored value, which another replica may have just written.
    fn keep_later(&mut self, stored: &Self);
}

pub(crate) enum Backend {
    File(PathBuf),
    ConfigMap(Box<StateConfigMap>),
}

impl Backend {
    /// Serves the requests of a store for as long as that exists.
    pub(crate) async fn run<T: Durable, Sent: Future>(
        mut self,
        mut requests: watch::Receiver<Request<T>>,
        respond: impl Fn(Response<T>) -> Sent,
    ) {
        loop {
            let Request { tenure, wanted } = requests.borrow_and_update().clone();
            let is_stored = wanted.as_ref().is_some_and(|wanted| *wanted != T::default());
            let synced = tokio::time::timeout(TIMEOUT, self.sync(wanted)).await;
            let value = synced.unwrap_or_else(|late| Err(late.into())).map_err(|error| error.to_string());
            let has_failed = value.is_err();
            respond(Response { tenure, value }).await;
            if has_failed {
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
            tokio::select! {
                changed = requests.changed() => if changed.is_err() { return },
                () = self.lost::<T>(), if is_stored => {}
            }
        }
    }

    /// Completes once the stored value is gone or cannot be read.
    async fn lost<T: Durable>(&mut self) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if !matches!(tokio::time::timeout(TIMEOUT, self.read::<T>()).await, Ok(Ok(Some(_)))) {
                return;
            }
        }
    }

    /// Stores the wanted value, and returns what is stored then.
    pub(crate) async fn sync<T: Durable>(&mut self, wanted: Option<T>) -> Result<T, Failure> {
        let found = self.read().await?.unwrap_or_default();
        let Some(mut value) = wanted else { return Ok(found) };
        value.keep_later(&found);
        if value != found {
            self.write(value.clone()).await?;
        }
        Ok(value)
    }

    async fn read<T: Durable>(&mut self) -> Result<Option<T>, Failure> {
        match self {
            Self::File(path) => {
                let path = path.clone();
                let load = move || {
                    if T::HAS_COPY { copy::load(&path, T::VERSION) } else { disk::load_cache(path, T::VERSION) }
                };
                Ok(spawn_blocking(load).await??)
            }
            Self::ConfigMap(configmap) => {
                let parse = |text: String| disk::parse_versioned::<T>(T::CONFIG_MAP, T::VERSION, text.as_bytes());
                Ok(configmap.read().await?.map(parse).transpose()?)
            }
        }
    }

    async fn write<T: Durable>(&self, value: T) -> Result<(), Failure> {
        match self {
            Self::File(path) => {
                let path = path.clone();
                let store = move || {
                    if T::HAS_COPY {
                        copy::store(&path, T::VERSION, &value)
                    } else {
                        disk::store_versioned(path, T::VERSION, &value)
                    }
                };
                Ok(spawn_blocking(store).await??)
            }
            Self::ConfigMap(configmap) => {
                let text = String::from_utf8(disk::encode_versioned(T::CONFIG_MAP, T::VERSION, &value)?)?;
                Ok(configmap.write(&text).await?)
            }
        }
    }
}
