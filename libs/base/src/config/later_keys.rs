//! Keys that a role's file has gained since its `Config` was released. Programs build that type, so it cannot gain fields.
//! In a file, the keys of both types stand side by side.

use std::{fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, Error, IntoDeserializer, MapAccess, Visitor, value::MapAccessDeserializer},
};

/// The later keys of a configuration.
pub trait LaterKeys: Default {
    /// The released configuration.
    type Config: for<'de> Deserialize<'de>;

    /// Reads the value of a key. Returns false if the key is not one of these.
    ///
    /// # Errors
    /// Fails if the value is invalid.
    fn read<'de, A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<bool, A::Error>;

    /// Checks the combination of both kinds of keys.
    ///
    /// # Errors
    /// Says what is wrong.
    fn validate(&self, config: &Self::Config) -> Result<(), String>;
}

/// A file with both kinds of keys. With `#[serde(flatten)]`, unknown keys would be accepted, and errors would lose their lines.
#[non_exhaustive]
pub struct WithLaterKeys<K: LaterKeys> {
    /// The released keys.
    pub config: K::Config,
    /// The later keys.
    pub options: K,
}

impl<'de, K: LaterKeys> Deserialize<'de> for WithLaterKeys<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(FileVisitor(PhantomData))
    }
}

struct FileVisitor<K>(PhantomData<K>);

impl<'de, K: LaterKeys> Visitor<'de> for FileVisitor<K> {
    type Value = WithLaterKeys<K>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a configuration with keys and values")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let mut options = K::default();
        let released = MapAccessDeserializer::new(ReleasedKeys { map, options: &mut options });
        let config = K::Config::deserialize(released)?;
        options.validate(&config).map_err(A::Error::custom)?;
        Ok(WithLaterKeys { config, options })
    }
}

/// A map from which the later keys are taken as they pass.
struct ReleasedKeys<'a, A, K> {
    map: A,
    options: &'a mut K,
}

impl<'de, A: MapAccess<'de>, K: LaterKeys> MapAccess<'de> for ReleasedKeys<'_, A, K> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        while let Some(key) = self.map.next_key::<String>()? {
            if !self.options.read(&key, &mut self.map)? {
                return seed.deserialize(key.into_deserializer()).map(Some);
            }
        }
        Ok(None)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}
