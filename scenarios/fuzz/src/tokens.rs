//! Join tokens survive encoding, and no enrolment token is valid but the one that was signed.

use std::time::UNIX_EPOCH;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use isthmus_ca::token::{self, Claims};
use isthmus_federation::{state::Blob, token::Token};

use crate::target::Target;

const KEY: &[u8] = &[7; 32];

pub(crate) fn target() -> Target {
    let enrolment =
        token::mint(KEY, &Claims { ns: "shop".into(), sa: "cart".into(), workload: "cart-1".into(), exp: 1 });
    let join = join_token().encode();
    let (prefix, content) = join.split_once('.').unwrap();
    let seeds = vec![enrolment.clone().into(), join.clone().into(), URL_SAFE_NO_PAD.decode(content).unwrap()];
    let prefix = prefix.to_owned();
    Target::new(seeds, move |input| {
        let text = String::from_utf8_lossy(input);
        let is_enrolled = token::verify(KEY, &text, UNIX_EPOCH).is_ok();
        assert_eq!(is_enrolled, text == enrolment);
        // A fuzzer rarely finds its way through base64, so the input also stands for the content.
        is_enrolled | is_join_token(&text) | is_join_token(&format!("{prefix}.{}", URL_SAFE_NO_PAD.encode(input)))
    })
}

fn is_join_token(text: &str) -> bool {
    Token::parse(text).map(|token| assert_eq!(Token::parse(&token.encode()), Ok(token))).is_ok()
}

fn join_token() -> Token {
    Token {
        mesh: "mesh.test".into(),
        cluster: "west".into(),
        id: "id".into(),
        secret: Blob(KEY.into()),
        addresses: vec!["192.0.2.1:15443".into()],
        roots: vec![Blob(vec![1])],
        trust_domain: "east.mesh.test".into(),
        issuer: "east".into(),
        expires: 1,
    }
}
