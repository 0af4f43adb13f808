//! The model of the mesh together with the parser and the compiler of its configuration, for programs of users.
//!
//! This crate only re-exports [`isthmus_mesh`] and [`isthmus_config`]. The crates of the workspace import those two directly,
//! so that the data plane neither contains the compiler nor is rebuilt when it changes. The modules below add the paths
//! that items had in release 0.2.0.

pub use isthmus_config::analysis;
pub use isthmus_mesh::*;

/// The compiler of the configuration.
pub mod compile {
    pub use isthmus_config::compile::{ingress::gateway_api, routing::locality, *};
}

/// Explains what a proxy does with a call.
pub mod explain {
    pub use isthmus_config::explain::*;
    pub use isthmus_mesh::model::proxy::{FixedListener, Proxy};
}

/// The objects that users write, and their parser.
pub mod resource {
    pub use isthmus_config::resource::*;
    pub use isthmus_mesh::{failover_policy as policy, objective, selector};

    /// Istio's objects.
    pub mod istio {
        pub use isthmus_config::resource::istio::*;

        pub use self::destination_rule::{ClientTlsMode, ProxyProtocolVersion};

        /// The DestinationRule.
        pub mod destination_rule {
            pub use isthmus_config::resource::istio::destination_rule::*;
            pub use isthmus_mesh::model::{ClientTlsMode, ProxyProtocol as ProxyProtocolVersion};
        }
    }

    /// Rate limits.
    pub mod rate_limit {
        pub use isthmus_config::resource::rate_limit::*;
        pub use isthmus_mesh::model::filter::FailureMode;
    }

    /// Secrets.
    pub mod secret {
        pub use isthmus_config::resource::secret::*;
        pub use isthmus_mesh::model::credential::{MAX_BYTES, READERS_ANNOTATION};
        pub use isthmus_types::certificates::Pem;
    }
}
