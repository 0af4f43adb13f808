//! Why a token is refused. Clients and dashboards know these texts from Envoy, so they are kept letter by letter.

/// Why a token is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// A rule requires a token, and the request has none for it.
    #[error("Jwt is missing")]
    Missing,
    /// It does not have three parts.
    #[error("Jwt is not in the form of Header.Payload.Signature with two dots and 3 sections")]
    Malformed,
    /// This part cannot be decoded.
    #[error("Jwt {0} is an invalid Base64url encoded")]
    Base64(&'static str),
    /// This part is no JSON object with unique names.
    #[error("Jwt {0} is an invalid JSON")]
    Json(&'static str),
    /// A field of the header has this fault.
    #[error("Jwt header [{0}] {1}")]
    Header(&'static str, &'static str),
    /// A registered claim lacks this type.
    #[error("Jwt payload [{0}] field is not {1}")]
    Claim(&'static str, &'static str),
    /// No rule for its place has its issuer.
    #[error("Jwt issuer is not configured")]
    UnknownIssuer,
    /// `nbf` is in the future.
    #[error("Jwt not yet valid")]
    NotYetValid,
    /// `exp` is in the past.
    #[error("Jwt is expired")]
    Expired,
    /// It is for somebody else.
    #[error("Audiences in Jwt are not allowed")]
    Audience,
    /// The proxy has no key set of the issuer.
    #[error("Jwks remote fetch is failed")]
    NoKeys,
    /// No key has its `kid` and `alg`.
    #[error("Jwks doesn't have key to match kid or alg from Jwt")]
    UnknownKey,
    /// No key confirms the signature.
    #[error("Jwt verification fails")]
    BadSignature,
    /// The signature cannot be one of Ed25519.
    #[error("Jwt ED25519 signature is wrong length")]
    Ed25519Length,
    /// The request has too many tokens. Envoy has no such limit.
    #[error("Request has more than {} Jwts", super::MAX_TOKENS)]
    TooMany,
    /// The request has tokens of one issuer for different users. Envoy lets it pass.
    #[error("Jwts of one issuer have different subjects")]
    SeveralSubjects,
}

impl Rejection {
    pub(crate) fn status(self) -> u16 {
        if self == Self::Audience { 403 } else { 401 }
    }
}
