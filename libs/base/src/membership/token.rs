//! Join tokens. A token is `isthmus1.` followed by JSON in base64url. It contains the addresses of the issuing member,
//! the root certificates to trust there, and a secret. The mesh stores only the hash of the secret.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};

use super::{Blob, Refusal};

const PREFIX: &str = "isthmus1.";
/// The longest accepted token, in bytes.
const MAX_LENGTH: usize = 64 * 1024;

/// The content of a join token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Token {
    /// The domain of the mesh.
    pub mesh: String,
    /// The cluster that may redeem it.
    pub cluster: String,
    /// The random id under which the mesh knows the token.
    pub id: String,
    /// 32 random bytes.
    pub secret: Blob,
    /// The addresses of the issuer's member, `host:port`.
    pub addresses: Vec<String>,
    /// The root certificates of the issuer, in DER. The member that answers must have a certificate under one of them.
    pub roots: Vec<Blob>,
    /// The issuer's trust domain.
    pub trust_domain: String,
    /// The issuing cluster.
    pub issuer: String,
    /// The expiry in Unix seconds.
    pub expires: u64,
}

impl Token {
    /// Encodes the token as text.
    #[must_use]
    pub fn encode(&self) -> String {
        let json = serde_json::to_vec(self).unwrap_or_default();
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(json))
    }

    /// Parses a token.
    ///
    /// # Errors
    /// Names what is malformed, and how to correct it.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        let malformed = |reason: &str| {
            Refusal::new(
                format!("this is not a join token: {reason}"),
                "copy the whole line that `isthmus token create` printed",
            )
        };
        let text = text.trim();
        if text.len() > MAX_LENGTH {
            return Err(malformed("it is too long"));
        }
        let encoded = text.strip_prefix(PREFIX).ok_or_else(|| malformed("it does not begin with `isthmus1.`"))?;
        let json = URL_SAFE_NO_PAD.decode(encoded).map_err(|_| malformed("it is truncated or changed"))?;
        serde_json::from_slice(&json).map_err(|_| malformed("it is truncated or changed"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_can_be_parsed_and_a_truncated_one_is_refused() {
        let token = Token {
            mesh: "mesh.local".into(),
            cluster: "west".into(),
            id: "a".into(),
            secret: Blob(vec![1; 32]),
            addresses: vec!["127.0.0.1:15443".into()],
            roots: vec![Blob(vec![2])],
            trust_domain: "east.mesh.local".into(),
            issuer: "east".into(),
            expires: 1,
        };
        let text = token.encode();
        assert_eq!(Token::parse(&format!(" {text}\n")), Ok(token));
        for text_without_token in
            ["", "isthmus1.", "hello", &text[..text.len() - 2], &text.replace("isthmus1", "isthmus2")]
        {
            assert!(
                Token::parse(text_without_token).unwrap_err().error.contains("not a join token"),
                "{text_without_token}"
            );
        }
    }
}
