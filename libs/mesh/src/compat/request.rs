//! What earlier releases offered for the decisions on a request.

use crate::{
    model::filter::Action,
    request::{claims::Claims, filter::Chain, response_flag::ResponseFlag},
};

/// Who has caused a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Blame {
    /// This process or its host.
    Local,
    /// The client.
    Client,
    /// The endpoint, or a hop before it.
    Upstream,
    /// A resource that an operator wrote.
    Operator,
}

#[doc(hidden)]
impl ResponseFlag {
    /// Returns who has caused the failure.
    #[must_use]
    pub fn blame(self) -> Blame {
        match self {
            Self::NoRouteFound | Self::NoClusterFound | Self::DelayInjected | Self::FaultInjected => Blame::Operator,
            Self::RateLimitServiceError => Blame::Local,
            Self::DownstreamConnectionTermination
            | Self::DownstreamProtocolError
            | Self::RateLimited
            | Self::UnauthorizedExternalService => Blame::Client,
            _ => Blame::Upstream,
        }
    }
}

#[doc(hidden)]
impl Claims {
    /// Returns the claims `iss` and `sub`, if the token has both.
    #[must_use]
    pub fn issuer_and_subject(&self) -> Option<(&str, &str)> {
        self.text("iss").zip(self.text("sub"))
    }
}

#[doc(hidden)]
impl Chain {
    /// Returns true if one of the filters is a script.
    #[must_use]
    pub fn has_scripts(&self) -> bool {
        self.filters.iter().any(|filter| matches!(filter.action, Action::Script(_)))
    }
}
