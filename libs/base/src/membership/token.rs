//! Join tokens. A token is `isthmus1.` followed by JSON in base64url. It contains the addresses of the issuing member,
//! the root certificates to trust there, and a secret. The mesh stores only the hash of the secret.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};

use super::{Blob, ClusterNames, Refusal};

const PREFIX: &str = "isthmus1.";

/// The content of a join token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Token {
    /// The domain of the mesh.
    pub mesh: String,
    /// The cluster that may redeem it, or the [`ClusterNames`] of a token that several clusters share.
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
    /// The size of the longest text that is searched for a token, in bytes.
    pub const MAX_TEXT_SIZE: usize = 256 * 1024;

    /// Returns true if the token is for a cluster of this name.
    #[must_use]
    pub fn is_for(&self, cluster: &str) -> bool {
        self.cluster.parse::<ClusterNames>().is_ok_and(|names| names.contains(cluster))
    }

    /// Returns true if a text has the beginning of a token, which may be damaged.
    #[must_use]
    pub fn begins_in(text: &str) -> bool {
        token_characters(text).contains(PREFIX)
    }

    /// Encodes the token as text.
    #[must_use]
    pub fn encode(&self) -> String {
        let json = serde_json::to_vec(self).unwrap_or_default();
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(json))
    }

    /// Parses the token in a text. It may be wrapped, quoted, or surrounded by other words.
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
        if text.len() > Self::MAX_TEXT_SIZE {
            return Err(malformed("it is too long"));
        }
        let text = token_characters(text);
        let (_, encoded) = text.split_once(PREFIX).ok_or_else(|| malformed("it does not begin with `isthmus1.`"))?;
        if encoded.contains(PREFIX) {
            return Err(malformed("the text has several tokens"));
        }
        decode_start(encoded).ok_or_else(|| malformed("it is truncated or changed"))
    }
}

/// Drops the characters that no token has: line breaks, quotes, a byte-order mark, and the zero bytes of UTF-16.
fn token_characters(text: &str) -> String {
    text.chars().filter(|character| character.is_ascii_alphanumeric() || "-_.".contains(*character)).collect()
}

/// Decodes the token at the start of a text. Words after it look like base64 too, so the end of the JSON marks its end.
fn decode_start(text: &str) -> Option<Token> {
    let encoded = text.split('.').next()?;
    let width = encoded.len().next_multiple_of(4);
    let bytes = URL_SAFE_NO_PAD.decode(encoded.to_owned() + &"A".repeat(width - encoded.len())).ok()?;
    let mut values = serde_json::Deserializer::from_slice(&bytes).into_iter::<Token>();
    let token = values.next()?.ok()?;
    let json = bytes.get(..values.byte_offset())?;
    encoded.starts_with(&URL_SAFE_NO_PAD.encode(json)).then_some(token)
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
        let utf16: Vec<u8> = format!("\u{feff}{text}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for pasted in [
            format!(" {text}\n"),
            format!("\u{feff}\u{201c}{text}\u{201d}"),
            format!("Here it is:\n> `{}\r\n> {}`\nThanks. Ana", &text[..76], &text[76..]),
            String::from_utf8_lossy(&utf16).into_owned(),
        ] {
            assert_eq!(Token::parse(&pasted).as_ref(), Ok(&token), "{pasted}");
        }
        assert!(Token::parse(&format!("{text}\n{text}")).unwrap_err().error.contains("several tokens"));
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
