//! Applies the capture rules with nft or iptables, and checks that they are active.

use std::path::Path;

use clap::ValueEnum;

use crate::{
    error::Error,
    iptables::{self, ExistingRules, Family},
    netlink, nft, program, refusals,
    settings::Settings,
};

/// The choice of the program that applies the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Backend {
    /// nft, or iptables if nft fails
    Auto,
    /// nft
    Nft,
    /// iptables, for kernels without nf_tables
    Iptables,
}

/// A program that has applied the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// `nft`.
    Nft,
    /// `iptables-legacy`.
    IptablesLegacy,
    /// `iptables`, whichever variant that is.
    Iptables,
}

/// The legacy variant is first: iptables is the fallback for kernels without nf_tables, and the other variant needs that.
const IPTABLES_VARIANTS: [Program; 2] = [Program::IptablesLegacy, Program::Iptables];

impl Program {
    /// Returns its name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Nft => "nft",
            Self::IptablesLegacy => "iptables-legacy",
            Self::Iptables => "iptables",
        }
    }

    /// Returns the name of a command of iptables, such as `ip6tables-legacy-save`.
    fn command(self, family: Family, action: &str) -> String {
        let name = if family == Family::V6 { self.name().replace("iptables", "ip6tables") } else { self.name().into() };
        format!("{name}-{action}")
    }
}

/// Applies the rules, and returns the program that has done it.
///
/// # Errors
/// Fails if the kernel or a privilege is missing, or if the rules are not active afterwards.
pub fn apply(settings: &Settings, backend: Backend) -> Result<Program, Error> {
    // A pod may start as soon as the rules are active, so all that they need comes first.
    netlink::prepare(settings.mode)?;
    match backend {
        Backend::Nft => apply_nft(settings),
        Backend::Iptables => apply_iptables(settings),
        Backend::Auto => match apply_nft(settings) {
            Err(nft) if !nft.is_denied() => apply_iptables(settings)
                .map_err(|iptables| Error::NoBackend { nft: Box::new(nft), iptables: Box::new(iptables) }),
            result => result,
        },
    }
}

/// What [`ensure`] has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ensured {
    /// All rules were active.
    WasActive,
    /// They were not, and have been applied.
    Applied,
}

/// Applies the rules unless they are active already.
///
/// # Errors
/// The same as [`apply`].
pub fn ensure(settings: &Settings) -> Result<Ensured, Error> {
    if !is_active(settings)? {
        return apply(settings, Backend::Auto).map(|_| Ensured::Applied);
    }
    // The namespace may have got its IPv6 address after its rules.
    netlink::prepare(settings.mode).map(|()| Ensured::WasActive)
}

fn is_active(settings: &Settings) -> Result<bool, Error> {
    // A program fails if its table does not exist, or if the kernel lacks its modules. Applying tells the two apart.
    let has_rules = |result| match result {
        Err(Error::Failed { .. } | Error::Missing(_)) => Ok(false),
        result => result,
    };
    if has_rules(is_nft_active(settings))? {
        return Ok(true);
    }
    for variant in IPTABLES_VARIANTS {
        let in_all = families().try_fold(true, |all, family| Ok(all && is_iptables_active(settings, variant, family)?));
        if has_rules(in_all)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn apply_nft(settings: &Settings) -> Result<Program, Error> {
    refusals::apply_for_sidecar(settings);
    program::run("nft", &["-f", "-"], &nft::render(settings))?;
    if is_nft_active(settings)? { Ok(Program::Nft) } else { Err(Error::Changed("nft")) }
}

fn is_nft_active(settings: &Settings) -> Result<bool, Error> {
    let listing = program::run("nft", &["list", "table", "inet", "isthmus"], "")?;
    Ok(nft::is_complete(settings, &listing))
}

fn apply_iptables(settings: &Settings) -> Result<Program, Error> {
    let apply_variant =
        |variant| families().try_for_each(|family| apply_family(settings, variant, family)).map(|()| variant);
    let [first, second] = IPTABLES_VARIANTS;
    // The first error has the reason. That the second variant is missing too adds nothing.
    apply_variant(first).or_else(|error| apply_variant(second).map_err(|_| error))
}

/// Returns the families of the kernel. IPv4 is last, because its rules open the gate.
fn families() -> impl Iterator<Item = Family> {
    // A kernel without IPv6 has no IPv6 traffic to capture.
    let ipv6 = Path::new(netlink::IPV6_ADDRESSES).exists().then_some(Family::V6);
    ipv6.into_iter().chain([Family::V4])
}

fn apply_family(settings: &Settings, variant: Program, family: Family) -> Result<(), Error> {
    let rules = iptables::render(settings, family, &existing_rules(variant, family)?);
    program::run(&variant.command(family, "restore"), &["--noflush"], &rules)?;
    if is_iptables_active(settings, variant, family)? { Ok(()) } else { Err(Error::Changed(variant.name())) }
}

fn is_iptables_active(settings: &Settings, variant: Program, family: Family) -> Result<bool, Error> {
    Ok(existing_rules(variant, family)?.are_complete(settings, family))
}

fn existing_rules(variant: Program, family: Family) -> Result<ExistingRules, Error> {
    Ok(ExistingRules { iptables_save: program::run(&variant.command(family, "save"), &[], "")? })
}
