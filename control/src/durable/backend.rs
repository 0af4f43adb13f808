//! Keeps a value where every later run of control finds it: in a file, or on Kubernetes, where each pod has files of its
//! own, in a ConfigMap.

use std::{error::Error, path::PathBuf, time::Duration};

use isthmus_kubernetes::state_configmap::StateConfigMap;
use isthmus_runtime::disk;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{sync::watch, task::spawn_blocking};

use super::store::{Request, Response};

const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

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
            let synced = tokio::time::timeout(TIMEOUT, self.sync(wanted)).await;
            let value = synced.unwrap_or_else(|late| Err(late.into())).map_err(|error| error.to_string());
            let has_failed = value.is_err();
            respond(Response { tenure, value }).await;
            if has_failed {
                tokio::time::sleep(RETRY_INTERVAL).await;
            } else if requests.changed().await.is_err() {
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
                Ok(spawn_blocking(move || disk::load_cache::<T>(path, T::VERSION)).await??)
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
                Ok(spawn_blocking(move || disk::store_versioned(path, T::VERSION, &value)).await??)
            }
            Self::ConfigMap(configmap) => {
                let text = String::from_utf8(disk::encode_versioned(T::CONFIG_MAP, T::VERSION, &value)?)?;
                Ok(configmap.write(&text).await?)
            }
        }
    }
}
