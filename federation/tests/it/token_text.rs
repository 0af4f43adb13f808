//! Parsing a join token returns the token or a refusal with a remedy, and never panics, whatever text is pasted.

use isthmus_federation::{
    state::Blob,
    token::{Token, hash_secret},
};
use proptest::prelude::*;

fn token(cluster: String, addresses: Vec<String>, secret: Vec<u8>) -> Token {
    Token {
        mesh: "mesh.local".into(),
        cluster,
        id: "id".into(),
        secret: Blob(secret),
        addresses,
        roots: vec![Blob(vec![1])],
        trust_domain: "east.mesh.local".into(),
        issuer: "east".into(),
        expires: 1,
    }
}

proptest! {
    #[test]
    fn any_pasted_text_is_a_token_or_refused_with_a_remedy(text in "\\PC{0,200}", code in "[A-Za-z0-9_-]{0,200}") {
        for text in [text, format!("isthmus1.{code}"), format!(" isthmus1.{code}=\n")] {
            match Token::parse(&text) {
                Ok(_) => {}
                Err(refusal) => {
                    prop_assert!(refusal.error.contains("not a join token") && refusal.remedy.contains("copy the whole line"));
                }
            }
        }
    }

    #[test]
    fn a_changed_or_missing_character_never_gives_the_same_token(cluster in "[a-z]{1,10}", at in any::<proptest::sample::Index>(), character in "[A-Za-z0-9_-]") {
        let whole = token(cluster, vec!["10.0.0.1:15443".into()], vec![3; 32]);
        let text = whole.encode();
        let at = at.index(text.len());
        let changed = format!("{}{character}{}", &text[..at], &text[at + 1..]);
        let missing = format!("{}{}", &text[..at], &text[at + 1..]);
        for other in [changed, missing].into_iter().filter(|other| *other != text) {
            // Some changes leave a token that can be parsed. Its content differs, and the mesh refuses that.
            if let Ok(parsed) = Token::parse(&other) {
                prop_assert!(parsed != whole, "{other}");
            }
        }
        prop_assert_eq!(Token::parse(&text), Ok(whole));
    }

    #[test]
    fn different_secrets_have_different_hashes(one in proptest::collection::vec(any::<u8>(), 0..40), other in proptest::collection::vec(any::<u8>(), 0..40)) {
        prop_assert_eq!(hash_secret(&one) == hash_secret(&other), one == other);
    }
}
