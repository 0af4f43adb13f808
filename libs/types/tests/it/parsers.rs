//! Parsers of names accept any text: the result is a name or an error, never a panic.

use isthmus_types::name::{ClusterName, EndpointId, ServiceName, SpiffeId, TrustDomain};
use proptest::prelude::*;

proptest! {
    #[test]
    fn any_text_is_a_name_or_an_error(text in "\\PC{0,80}") {
        let _ = ServiceName::from_host(&text);
        let errors = [
            text.parse::<ClusterName>().err(), text.parse::<TrustDomain>().err(), text.parse::<SpiffeId>().err(),
            text.parse::<EndpointId>().err(), text.parse::<ServiceName>().err(),
        ];
        for error in errors.into_iter().flatten() {
            prop_assert!(!error.to_string().is_empty());
        }
    }

    #[test]
    fn a_service_name_survives_its_host_name(namespace in "[a-z]{1,8}", service in "[a-z][a-z0-9-]{0,8}[a-z0-9]") {
        let name = ServiceName::new(&namespace, &service).unwrap();
        prop_assert_eq!(ServiceName::from_host(&name.clusterset_host()).unwrap().0, name);
    }
}
