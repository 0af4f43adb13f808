//! Reads a file whose keys belong to two types: a released `Config`, which cannot gain fields, and the extra keys.
//!
//! Control reads its file in this way. A role with a `Settings` of private fields, such as the proxy, does not need it.

use std::{fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, Error, IntoDeserializer, MapAccess, Visitor, value::MapAccessDeserializer},
};

/// The extra keys of a configuration.
pub trait ExtraKeys: Default {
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
pub struct WithExtraKeys<K: ExtraKeys> {
    /// The released keys.
    pub config: K::Config,
    /// The extra keys.
    pub options: K,
}

impl<'de, K: ExtraKeys> Deserialize<'de> for WithExtraKeys<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(FileVisitor(PhantomData))
    }
}

struct FileVisitor<K>(PhantomData<K>);

impl<'de, K: ExtraKeys> Visitor<'de> for FileVisitor<K> {
    type Value = WithExtraKeys<K>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a configuration with keys and values")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let mut options = K::default();
        let released = MapAccessDeserializer::new(ReleasedKeys { map, options: &mut options });
        let config = K::Config::deserialize(released)?;
        options.validate(&config).map_err(A::Error::custom)?;
        Ok(WithExtraKeys { config, options })
    }
}

/// A map from which the extra keys are taken as they pass.
struct ReleasedKeys<'a, A, K> {
    map: A,
    options: &'a mut K,
}

impl<'de, A: MapAccess<'de>, K: ExtraKeys> MapAccess<'de> for ReleasedKeys<'_, A, K> {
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
