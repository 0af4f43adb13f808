//! Parses a token in the compact form of RFC 7515. Nothing in it is trusted yet, and keys or URLs in its header are
//! never used.

use std::{fmt, ops::RangeInclusive};

use base64::{
    Engine as _,
    engine::general_purpose::{URL_SAFE, URL_SAFE_NO_PAD},
};
use serde::{
    Deserializer as _,
    de::{Error as _, MapAccess, Visitor},
};
use serde_json::{Map, Value};

use super::{Rejection, signature::Algorithm};

pub(super) type Object = Map<String, Value>;

/// A well-formed token.
pub(super) struct Token<'a> {
    pub(super) algorithm: Algorithm,
    /// It may be empty.
    pub(super) key_id: String,
    pub(super) payload: Object,
    pub(super) encoded_payload: &'a [u8],
    /// The seconds since 1970 in which it is valid by the clock of its issuer.
    pub(super) validity: RangeInclusive<u64>,
    pub(super) signed: &'a [u8],
    pub(super) signature: Vec<u8>,
}

impl<'a> Token<'a> {
    pub(super) fn parse(text: &'a [u8]) -> Result<Self, Rejection> {
        let mut parts = text.split(|byte| *byte == b'.');
        let [Some(header @ [_, ..]), Some(encoded_payload @ [_, ..]), Some(signature @ [_, ..]), None] =
            std::array::from_fn(|_| parts.next())
        else {
            return Err(Rejection::Malformed);
        };
        let signed = text.get(..header.len() + 1 + encoded_payload.len()).ok_or(Rejection::Malformed)?;
        let (algorithm, key_id) = read_header(&object("header", header)?)?;
        let payload = object("payload", encoded_payload)?;
        let validity = check_claims(&payload)?;
        let signature = decode("signature", signature)?;
        Ok(Self { algorithm, key_id, payload, encoded_payload, validity, signed, signature })
    }

    pub(super) fn issuer(&self) -> &str {
        self.payload.get("iss").and_then(Value::as_str).unwrap_or_default()
    }

    pub(super) fn audiences(&self) -> impl Iterator<Item = &str> {
        audiences(&self.payload).iter().filter_map(Value::as_str)
    }
}

fn read_header(header: &Object) -> Result<(Algorithm, String), Rejection> {
    let name = header.get("alg").and_then(Value::as_str);
    let name = name.ok_or(Rejection::Header("alg", "field is required and must be a string"))?;
    let algorithm = Algorithm::named(name).ok_or(Rejection::Header("alg", "is not supported"))?;
    let key_id = header.get("kid").map_or(Some(""), Value::as_str);
    Ok((algorithm, key_id.ok_or(Rejection::Header("kid", "field is not a string"))?.into()))
}

/// Checks the types of the registered claims, and returns when the token is valid.
fn check_claims(payload: &Object) -> Result<RangeInclusive<u64>, Rejection> {
    let is_no_text = |name: &&str| payload.get(*name).is_some_and(|value| !value.is_string());
    if let Some(name) = ["iss", "sub", "jti"].into_iter().find(is_no_text) {
        return Err(Rejection::Claim(name, "a string"));
    }
    seconds(payload, "iat")?;
    let (first, last) = (seconds(payload, "nbf")?.unwrap_or(0), seconds(payload, "exp")?.unwrap_or(u64::MAX));
    if !audiences(payload).iter().all(Value::is_string) {
        return Err(Rejection::Claim("aud", "a string or string list"));
    }
    Ok(first..=last)
}

fn seconds(payload: &Object, name: &'static str) -> Result<Option<u64>, Rejection> {
    match payload.get(name).map(Value::as_f64) {
        None => Ok(None),
        Some(None) => Err(Rejection::Claim(name, "an integer")),
        Some(Some(seconds)) if (0.0..u64::MAX as f64).contains(&seconds) => Ok(Some(seconds as u64)),
        Some(Some(_)) => Err(Rejection::Claim(name, "a positive 64 bit integer")),
    }
}

fn audiences(payload: &Object) -> &[Value] {
    match payload.get("aud") {
        Some(Value::Array(all)) => all,
        one => one.map(std::slice::from_ref).unwrap_or_default(),
    }
}

/// Padding is against the standard, but the load balancers of AWS send it.
fn decode(part: &'static str, text: &[u8]) -> Result<Vec<u8>, Rejection> {
    let engine = if text.ends_with(b"=") { &URL_SAFE } else { &URL_SAFE_NO_PAD };
    engine.decode(text).map_err(|_| Rejection::Base64(part))
}

fn object(part: &'static str, text: &[u8]) -> Result<Object, Rejection> {
    let json = decode(part, text)?;
    let mut reader = serde_json::Deserializer::from_slice(&json);
    reader.deserialize_map(UniqueNames).ok().filter(|_| reader.end().is_ok()).ok_or(Rejection::Json(part))
}

/// Refuses a repeated name, of which proxy and application might read different values (RFC 7519, 4).
struct UniqueNames;

impl<'de> Visitor<'de> for UniqueNames {
    type Value = Object;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Object, A::Error> {
        let mut object = Object::new();
        while let Some((name, value)) = fields.next_entry()? {
            if object.insert(name, value).is_some() {
                return Err(A::Error::custom("a name is repeated"));
            }
        }
        Ok(object)
    }
}
