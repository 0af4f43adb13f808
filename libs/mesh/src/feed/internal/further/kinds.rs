//! The further kinds of this release.

use super::{FurtherKind, KnownKind, Recipients};
use crate::{
    model::internal::{Ejection, NamespacePools, UnknownGroups},
    public_dns::Steering,
    request::ingress::Withdrawal,
};

pub(super) const ALL: &[KnownKind] = &[
    KnownKind::of::<Steering>(),
    KnownKind::of::<Withdrawal>(),
    KnownKind::of::<UnknownGroups>(),
    KnownKind::of::<Ejection>(),
    KnownKind::of::<NamespacePools>(),
];

impl FurtherKind for Steering {
    const NAME: &'static str = "publicZone";
    const RECIPIENTS: Recipients = Recipients::Ingresses;
    // The settings of the local cluster decide whether it serves a zone.
    const NEEDS_FEDERATION: bool = false;
}

impl FurtherKind for Withdrawal {
    const NAME: &'static str = "withdrawal";
    const RECIPIENTS: Recipients = Recipients::Ingresses;
    // Another cluster may have started the drain.
    const NEEDS_FEDERATION: bool = true;
}

impl FurtherKind for UnknownGroups {
    const NAME: &'static str = "unknownGroups";
    const RECIPIENTS: Recipients = Recipients::Ingresses;
    const NEEDS_FEDERATION: bool = true;
}

impl FurtherKind for Ejection {
    const NAME: &'static str = "ejection";
    const RECIPIENTS: Recipients = Recipients::Proxies;
    const NEEDS_FEDERATION: bool = true;
}

impl FurtherKind for NamespacePools {
    const NAME: &'static str = "inboundPools";
    const RECIPIENTS: Recipients = Recipients::Sidecars;
    const NEEDS_FEDERATION: bool = false;

    fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
    }
}
