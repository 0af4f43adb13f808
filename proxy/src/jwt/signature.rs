//! The signature algorithms of RFC 7518 and RFC 8037. A token names one, but a key serves only those of its own type, so
//! a public key never becomes the secret of an HMAC.

use aws_lc_rs::{
    hmac,
    signature::{self, EcdsaVerificationAlgorithm, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey},
};
use isthmus_mesh::jwt::{Curve, Key, KeyMaterial};

use super::Rejection;

const ED25519_SIGNATURE_BYTES: usize = 64;

/// The `alg` of a token.
pub(super) struct Algorithm {
    name: String,
    scheme: Scheme,
}

enum Scheme {
    Rsa(&'static RsaParameters),
    Ecdsa(Curve, &'static EcdsaVerificationAlgorithm),
    Ed25519,
    Hmac(hmac::Algorithm),
}

impl Algorithm {
    pub(super) fn named(name: &str) -> Option<Self> {
        let scheme = match name {
            "RS256" => Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
            "PS384" => Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
            "PS512" => Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
            "ES256" => Scheme::Ecdsa(Curve::P256, &signature::ECDSA_P256_SHA256_FIXED),
            "ES384" => Scheme::Ecdsa(Curve::P384, &signature::ECDSA_P384_SHA384_FIXED),
            "ES512" => Scheme::Ecdsa(Curve::P521, &signature::ECDSA_P521_SHA512_FIXED),
            "EdDSA" => Scheme::Ed25519,
            "HS256" => Scheme::Hmac(hmac::HMAC_SHA256),
            "HS384" => Scheme::Hmac(hmac::HMAC_SHA384),
            "HS512" => Scheme::Hmac(hmac::HMAC_SHA512),
            _ => return None,
        };
        Some(Self { name: name.into(), scheme })
    }

    /// Tries the keys whose `kid` and `alg` do not contradict those of the token.
    pub(super) fn verify(&self, keys: &[Key], id: &str, message: &[u8], signature: &[u8]) -> Result<(), Rejection> {
        let agree = |one: &str, other: &str| one.is_empty() || other.is_empty() || one == other;
        let mut keys = keys.iter().filter(|key| agree(&key.id, id) && agree(&key.algorithm, &self.name)).peekable();
        keys.peek().ok_or(Rejection::UnknownKey)?;
        if matches!(self.scheme, Scheme::Ed25519) && signature.len() != ED25519_SIGNATURE_BYTES {
            return Err(Rejection::Ed25519Length);
        }
        keys.any(|key| self.is_signed(&key.material, message, signature)).then_some(()).ok_or(Rejection::BadSignature)
    }

    fn is_signed(&self, key: &KeyMaterial, message: &[u8], signature: &[u8]) -> bool {
        let verified = match (&self.scheme, key) {
            (Scheme::Rsa(padding), KeyMaterial::Rsa(n, e)) => {
                RsaPublicKeyComponents { n, e }.verify(padding, message, signature)
            }
            (Scheme::Ecdsa(needed, algorithm), KeyMaterial::Ecdsa(curve, point)) if curve == needed => {
                UnparsedPublicKey::new(*algorithm, point).verify(message, signature)
            }
            (Scheme::Ed25519, KeyMaterial::Ed25519(public)) => {
                UnparsedPublicKey::new(&signature::ED25519, public).verify(message, signature)
            }
            (Scheme::Hmac(algorithm), KeyMaterial::Hmac(secret)) => {
                hmac::verify(&hmac::Key::new(*algorithm, secret), message, signature)
            }
            _ => return false,
        };
        verified.is_ok()
    }
}
