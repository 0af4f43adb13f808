//! The join secret: random text that the clusters of a fleet get before any of them runs.
//!
//! It stands for a shared token. The new member connects without verifying a certificate, and each side sends an HMAC of the
//! TLS session's channel binding (RFC 9266). The issuer then names the token and its roots, and the join goes on as usual.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use aws_lc_rs::{constant_time, hmac};
use isthmus_base::grpc::ChannelBinding;

use crate::{blocking, error::Refusal, state::Blob, token::Token};

/// The fewest characters of a secret. Whoever sees a proof can test guesses offline, so a password is not enough.
const MIN_LENGTH: usize = 32;
const REMEDY: &str = "put the same output of `openssl rand -hex 32` there in all clusters; on Kubernetes that is the key \
                      `token` of the Secret that federation.joinSecret names";

/// The side that makes a proof. A proof of one side is useless as a proof of the other.
#[derive(Clone, Copy)]
pub(super) enum Prover {
    Joiner,
    Issuer,
}

/// A join secret.
pub(super) struct JoinSecret(Vec<u8>);

impl JoinSecret {
    /// Returns the secret of the shared token that stands for this secret in the log.
    pub(super) fn token_secret(&self) -> Blob {
        Blob(self.derive("token", &[]))
    }

    /// Returns the proof that one side of a TLS session has this secret.
    pub(super) fn prove(&self, prover: Prover, binding: ChannelBinding) -> Vec<u8> {
        let purpose = match prover {
            Prover::Joiner => "joiner",
            Prover::Issuer => "issuer",
        };
        self.derive(purpose, &binding.0)
    }

    pub(super) fn verify(&self, prover: Prover, binding: ChannelBinding, proof: &[u8]) -> bool {
        constant_time::verify_slices_are_equal(&self.prove(prover, binding), proof).is_ok()
    }

    fn derive(&self, purpose: &str, data: &[u8]) -> Vec<u8> {
        let message = [format!("isthmus-join-secret-v1 {purpose}\0").as_bytes(), data].concat();
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), &message).as_ref().to_vec()
    }
}

/// The content of the file that the configuration names.
pub(super) enum Credential {
    Secret(JoinSecret),
    Token(Token),
}

impl Credential {
    /// Reads the file, which may appear or change at any time.
    pub(super) async fn read(path: Option<&Path>) -> Result<Self, Refusal> {
        let unset = || Refusal::new("no join secret is configured", "set federation.joinSecret");
        let path = path.ok_or_else(unset)?;
        let file = path.to_owned();
        let reading = blocking::run(move || {
            let mut bytes = vec![];
            File::open(file)?.take(Token::MAX_TEXT_SIZE as u64 + 1).read_to_end(&mut bytes)?;
            Ok(bytes)
        });
        let bytes = reading.await.map_err(|error| {
            let reason = match error.kind() {
                io::ErrorKind::NotFound => "does not exist yet".to_owned(),
                _ => format!("cannot be read: {error}"),
            };
            Refusal::new(format!("the join secret {} {reason}", path.display()), REMEDY)
        })?;
        Self::parse(&bytes)
    }

    fn parse(bytes: &[u8]) -> Result<Self, Refusal> {
        let text = String::from_utf8_lossy(bytes);
        if bytes.len() > Token::MAX_TEXT_SIZE || Token::begins_in(&text) {
            return Token::parse(&text).map(Self::Token);
        }
        // Clusters must get the same secret, whatever line breaks, quotes or encoding their tools have added.
        let secret: Vec<u8> =
            bytes.iter().copied().filter(|byte| byte.is_ascii_graphic() && !b"\"'`".contains(byte)).collect();
        if secret.len() < MIN_LENGTH {
            let error = format!("the join secret has {} printable characters, and needs {MIN_LENGTH}", secret.len());
            return Err(Refusal::new(error, REMEDY));
        }
        Ok(Self::Secret(JoinSecret(secret)))
    }

    /// Returns the secret with which a member admits others.
    pub(super) fn into_secret(self) -> Result<JoinSecret, Refusal> {
        match self {
            Self::Secret(secret) => Ok(secret),
            Self::Token(_) => Err(Refusal::new("the join secret is a token, which only its issuer accepts", REMEDY)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "8f14e45fceea167a5a36dedd4bea2543";

    fn secret(text: &str) -> Result<JoinSecret, Refusal> {
        Credential::parse(text.as_bytes())?.into_secret()
    }

    #[test]
    fn a_proof_holds_for_one_secret_one_side_and_one_session() {
        let session = ChannelBinding([1; 32]);
        let proof = secret(TEXT).unwrap().prove(Prover::Joiner, session);
        let same = secret(&format!("\u{feff}\"{TEXT}\"\r\n")).unwrap();
        assert!(same.verify(Prover::Joiner, session, &proof));
        assert!(!same.verify(Prover::Issuer, session, &proof));
        assert!(!same.verify(Prover::Joiner, ChannelBinding([2; 32]), &proof));
        assert!(!secret(&format!("{TEXT}0")).unwrap().verify(Prover::Joiner, session, &proof));
    }

    #[test]
    fn a_short_text_or_a_damaged_token_is_no_secret() {
        assert!(secret(&TEXT[1..]).is_err_and(|refusal| refusal.error.contains("has 31 printable")));
        assert!(secret(&format!("isthmus1.{TEXT}")).is_err_and(|refusal| refusal.error.contains("truncated")));
    }
}
