//! `isthmus upgrade` with its options in two parts.

use anyhow::Result;
use isthmus_access::target::MeshTarget;
use isthmus_args::UpgradeOptions;

use crate::upgrade::{UpgradeArgs, run};

/// Runs `isthmus upgrade`: upgrades an installation to the release of this binary.
pub async fn upgrade(target: &MeshTarget, upgrade: &isthmus_args::UpgradeArgs) -> Result<()> {
    upgrade_with(target, upgrade, &UpgradeOptions::default()).await
}

/// Does what [`upgrade()`] does, with the options that were added after release 0.4.0.
pub async fn upgrade_with(
    target: &MeshTarget,
    upgrade: &isthmus_args::UpgradeArgs,
    options: &UpgradeOptions,
) -> Result<()> {
    run(target, &UpgradeArgs::from_released(upgrade, options)).await
}

#[doc(hidden)]
impl UpgradeArgs {
    /// Returns the same options. Those that the releases do not know have their defaults.
    pub fn from_released(args: &isthmus_args::UpgradeArgs, options: &UpgradeOptions) -> Self {
        Self { unset: args.unset.clone(), force: options.force, ..Self::new(args.rollout.clone()) }
    }
}
