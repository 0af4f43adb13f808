//! Reads JSON Web Key Sets (RFC 7517). Keys that cannot verify signatures are skipped, as its section 5 asks.

use std::ops::RangeInclusive;

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use serde::Deserialize;
use serde_json::Value;

/// Bytes of a key set. Those of large providers have about 20 KiB.
pub const MAX_KEY_SET_BYTES: usize = 256 << 10;
/// Keys of a set. A token that names no key is tried with each.
const MAX_KEYS: usize = 128;
/// Bytes of an RSA modulus. RFC 7518, 3.3 demands 2,048 bits.
const MODULUS_BYTES: RangeInclusive<usize> = 256..=1024;
const ED25519_BYTES: usize = 32;
/// The first byte of a point with both coordinates (SEC 1, 2.3.3).
const UNCOMPRESSED: u8 = 4;

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// A key that verifies signatures.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    /// Its `kid`. It may be empty.
    pub id: String,
    /// The only algorithm that it is for. Empty: all of its type.
    pub algorithm: String,
    /// Its type and value.
    pub material: KeyMaterial,
}

/// The type and value of a key. Numbers are big-endian.
#[derive(Clone, PartialEq, Eq)]
pub enum KeyMaterial {
    /// The modulus and the exponent, without leading zeros.
    Rsa(Vec<u8>, Vec<u8>),
    /// An uncompressed point.
    Ecdsa(Curve, Vec<u8>),
    /// A public key.
    Ed25519(Vec<u8>),
    /// A shared secret.
    Hmac(Vec<u8>),
}

/// An elliptic curve of NIST.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Curve {
    /// For ES256.
    P256,
    /// For ES384.
    P384,
    /// For ES512.
    P521,
}

impl KeyMaterial {
    /// Returns the algorithms that a key of this type can verify.
    #[must_use]
    pub fn algorithms(&self) -> &'static [&'static str] {
        match self {
            Self::Rsa(..) => &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"],
            Self::Ecdsa(Curve::P256, _) => &["ES256"],
            Self::Ecdsa(Curve::P384, _) => &["ES384"],
            Self::Ecdsa(Curve::P521, _) => &["ES512"],
            Self::Ed25519(_) => &["EdDSA"],
            Self::Hmac(_) => &["HS256", "HS384", "HS512"],
        }
    }
}

/// Returns the usable keys of a set.
///
/// # Errors
/// Says why there is none. The reason never quotes the input.
pub fn parse_key_set(json: &[u8]) -> Result<Vec<Key>, String> {
    #[derive(Deserialize)]
    struct Set {
        keys: Vec<Value>,
    }
    if json.len() > MAX_KEY_SET_BYTES {
        return Err(format!("the key set has more than {} KiB", MAX_KEY_SET_BYTES >> 10));
    }
    let Set { keys } = serde_json::from_slice(json).map_err(|error| {
        format!(
            "the key set is not JSON of the form {{\"keys\": [...]}} (line {}, column {})",
            error.line(),
            error.column()
        )
    })?;
    if keys.len() > MAX_KEYS {
        return Err(format!("the key set has {} keys, and the limit is {MAX_KEYS}", keys.len()));
    }
    let usable: Vec<_> = keys.iter().filter_map(|key| parse_key(key).ok()).collect();
    if !usable.is_empty() {
        return Ok(usable);
    }
    let reason = keys.first().and_then(|key| parse_key(key).err());
    Err(reason.map_or("the key set is empty".into(), |reason| format!("no key is usable; in the first, {reason}")))
}

fn parse_key(key: &Value) -> Result<Key, String> {
    if text(key, "use") == "enc" {
        return Err("use is enc, so it is not for signatures".into());
    }
    let material = match text(key, "kty") {
        "RSA" => rsa(key)?,
        "EC" => ecdsa(key)?,
        "OKP" => ed25519(key)?,
        "oct" => KeyMaterial::Hmac(bytes(key, "k")?),
        _ => return Err("kty is none of RSA, EC, OKP and oct".into()),
    };
    let algorithm = text(key, "alg");
    if !algorithm.is_empty() && !material.algorithms().contains(&algorithm) {
        return Err(format!("alg must be {}", material.algorithms().join(" or ")));
    }
    Ok(Key { id: text(key, "kid").into(), algorithm: algorithm.into(), material })
}

fn rsa(key: &Value) -> Result<KeyMaterial, String> {
    let modulus = number(key, "n")?;
    if !MODULUS_BYTES.contains(&modulus.len()) {
        return Err(format!("n has {} bits; use a key of 2,048 to 8,192", modulus.len() * 8));
    }
    Ok(KeyMaterial::Rsa(modulus, number(key, "e")?))
}

fn ecdsa(key: &Value) -> Result<KeyMaterial, String> {
    let (curve, length) = match (text(key, "crv"), text(key, "alg")) {
        ("P-256", _) | ("", "ES256" | "") => (Curve::P256, 32_usize),
        ("P-384", _) | ("", "ES384") => (Curve::P384, 48),
        ("P-521", _) | ("", "ES512") => (Curve::P521, 66),
        _ => return Err("crv is none of P-256, P-384 and P-521".into()),
    };
    let mut point = vec![UNCOMPRESSED];
    for name in ["x", "y"] {
        // Some issuers leave out leading zeros.
        let coordinate = number(key, name)?;
        let zeros = length.checked_sub(coordinate.len()).ok_or_else(|| format!("{name} is too long for the curve"))?;
        point.extend(std::iter::repeat_n(0, zeros).chain(coordinate));
    }
    Ok(KeyMaterial::Ecdsa(curve, point))
}

fn ed25519(key: &Value) -> Result<KeyMaterial, String> {
    let public = bytes(key, "x")?;
    if text(key, "crv") != "Ed25519" || public.len() != ED25519_BYTES {
        return Err(format!("crv must be Ed25519, and x have {ED25519_BYTES} bytes"));
    }
    Ok(KeyMaterial::Ed25519(public))
}

fn text<'a>(key: &'a Value, name: &str) -> &'a str {
    key.get(name).and_then(Value::as_str).unwrap_or_default()
}

fn bytes(key: &Value, name: &str) -> Result<Vec<u8>, String> {
    let decoded = BASE64.decode(text(key, name)).ok().filter(|bytes| !bytes.is_empty());
    decoded.ok_or_else(|| format!("{name} is missing or not in base64url"))
}

fn number(key: &Value, name: &str) -> Result<Vec<u8>, String> {
    Ok(bytes(key, name)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(keys: &[Value]) -> Result<Vec<Key>, String> {
        parse_key_set(json!({"keys": keys}).to_string().as_bytes())
    }

    #[test]
    fn unusable_keys_are_skipped_and_explained_if_there_is_no_other() {
        let good = json!({"kty": "oct", "k": "c2VjcmV0"});
        for (key, reason) in [
            (json!({"kty": "oct", "k": ""}), "k is missing"),
            (json!({"kty": "oct", "k": "c2VjcmV0", "use": "enc"}), "not for signatures"),
            (json!({"kty": "RSA", "e": "AQAB", "n": BASE64.encode([255; 128])}), "1024 bits"),
            (json!({"kty": "EC", "crv": "P-256", "x": "AQ", "y": "AQ", "alg": "HS256"}), "alg must be ES256"),
            (json!({"kty": "OKP", "crv": "X25519", "x": BASE64.encode([1; 32])}), "must be Ed25519"),
            (json!(7), "kty"),
        ] {
            assert_eq!(parse(&[key.clone(), good.clone()]).unwrap().len(), 1);
            assert!(parse(&[key]).err().unwrap().contains(reason), "{reason}");
        }
        assert!(parse(&vec![good; MAX_KEYS + 1]).err().unwrap().contains("the limit is 128"));
    }
}
