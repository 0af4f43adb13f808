//! No JWT is valid but those that the issuer has signed, and whatever these claim stays inside its header.

use std::rc::Rc;

use aws_lc_rs::hmac;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use isthmus_config::resource::istio::request_authentication::RequestAuthenticationSpec;
use isthmus_http::{Headers, Method, RequestHead, Version};
use isthmus_mesh::jwt::parse_key_set;
use isthmus_proxy::jwt::{Authenticator, KeyStore};
use serde_json::{Value, json};

use crate::target::Target;

const SECRET: &[u8] = &[7; 32];
const HEADER: &[u8] = br#"{"alg":"HS256","kid":"1"}"#;
const CLAIMS: &[u8] = br#"{"iss":"a","sub":"b","aud":["c"],"exp":2000,"nbf":1,"scope":"d e","f":{"g":"h"}}"#;
const NOW: u64 = 1000;

pub(crate) fn target() -> Target {
    let keys = json!({"keys": [{"kty": "oct", "kid": "1", "k": URL_SAFE_NO_PAD.encode(SECRET)}]}).to_string();
    let (rules, valid) = (rules(&keys), serde_json::from_slice::<Value>(CLAIMS).unwrap());
    let token = sign(HEADER, CLAIMS);
    let places = ["Bearer ", "a=b; token=", "a=b&token="].map(|prefix| format!("{prefix}{token}").into_bytes());
    Target::new([places, [HEADER.into(), CLAIMS.into(), keys.into()]].concat(), move |input| {
        let mut is_accepted = parse_key_set(input).is_ok();
        // The HTTP server refuses these bytes.
        if !input.iter().any(u8::is_ascii_control) {
            for head in [head(b"", "authorization", input), head(b"", "cookie", input), head(input, "accept", b"")] {
                is_accepted |=
                    claims(&rules, head).map(|claims| assert_eq!(claims.get("sub"), valid.get("sub"))).is_some();
            }
        }
        // A fuzzer cannot sign, so the input also stands for each signed part.
        for token in [sign(input, CLAIMS), sign(HEADER, input)] {
            let claims = claims(&rules, head(b"", "authorization", format!("Bearer {token}").as_bytes()));
            is_accepted |= claims.map(|claims| assert_eq!(claims.get("iss"), valid.get("iss"))).is_some();
        }
        is_accepted
    })
}

fn rules(keys: &str) -> Authenticator {
    let rule = json!({
        "issuer": "a", "audiences": ["c"], "jwks": keys,
        "fromHeaders": [{"name": "authorization", "prefix": "Bearer "}], "fromCookies": ["token"], "fromParams": ["token"],
        "outputPayloadToHeader": "x-payload", "outputClaimToHeaders": [{"header": "x-claim", "claim": "f.g"}],
    });
    let spec: RequestAuthenticationSpec = serde_json::from_value(json!({"jwtRules": [rule]})).unwrap();
    Authenticator::new(&spec.rules(), &KeyStore::default()).unwrap()
}

fn sign(header: &[u8], claims: &[u8]) -> String {
    let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET), signed.as_bytes());
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
}

fn head(query: &[u8], name: &str, value: &[u8]) -> RequestHead {
    let (target, mut headers) = (isthmus_http::Target::new(&[b"/?", query].concat()), Headers::new());
    headers.append(name, value);
    RequestHead { method: Method::GET, target, version: Version::Http11, scheme: None, headers, is_upgrade: false }
}

fn claims(rules: &Authenticator, head: RequestHead) -> Option<Value> {
    let mut head = Rc::new(head);
    let claims = rules.authenticate_at(&mut head, NOW).ok()?.into_iter().next()?;
    assert!(!head.headers.iter().flat_map(|(_, value)| value).any(|byte| b"\r\n\0".contains(byte)));
    Some(claims.payload().clone().into())
}
