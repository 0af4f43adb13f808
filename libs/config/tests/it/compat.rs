//! Uses the released forms as a program of their release would.
#![allow(deprecated)]

use isthmus_config::resource::istio::request_authentication::RequestAuthenticationSpec;

#[test]
fn a_rule_that_can_never_have_keys_has_a_warning() {
    let spec: RequestAuthenticationSpec = serde_saphyr::from_str("jwtRules: [{issuer: a}]").unwrap();
    let reason = "the issuer is no URL for OpenID discovery, so the rule accepts no token; set jwksUri or jwks";
    assert_eq!(spec.warnings(), [("spec.jwtRules[0]".into(), reason.into())]);
}
