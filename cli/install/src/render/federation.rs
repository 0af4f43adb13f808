//! Pure: settings of the federation member: its volume, and its Raft timing.

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use super::{Manifest, Setting, find_mut, set_at, set_number};

/// The Raft times in milliseconds: setting, name in the configuration file, and value in the base manifests.
const TIMING: [(&str, &str, u32); 3] = [
    ("heartbeat", "heartbeat_ms", 500),
    ("electionMin", "election_min_ms", 3000),
    ("electionMax", "election_max_ms", 6000),
];

pub(super) fn set(objects: &mut [Manifest], field: &str, value: &str) -> Result<()> {
    if let Some(timing) = field.strip_prefix("timing.") {
        let (_, name, base) =
            TIMING.iter().find(|(setting, ..)| *setting == timing).context("unknown timing setting")?;
        return set_number(objects, &format!("{name}: {base}"), value);
    }
    let member = &mut find_mut(objects, "StatefulSet", "isthmus-federation")?.document;
    // Without a volume claim, the other settings of persistence have no effect.
    let has_disk = member.pointer("/spec/volumeClaimTemplates").is_some();
    match field {
        "persistence.enabled" if value == "false" => remove_disk(member),
        "persistence.size" if has_disk => {
            set_at(volume_claim(member)?, &["spec", "resources", "requests", "storage"], json!(value))
        }
        "persistence.storageClass" if has_disk => {
            let class = if value == "-" { "" } else { value };
            set_at(volume_claim(member)?, &["spec", "storageClassName"], json!(class))
        }
        "persistence.whenDeleted" if has_disk => {
            set_at(member, &["spec", "persistentVolumeClaimRetentionPolicy", "whenDeleted"], json!(value))
        }
        _ if field.starts_with("persistence.") => Ok(()),
        _ => bail!("federation.{field} does not occur in the base manifests"),
    }
}

fn remove_disk(member: &mut Value) -> Result<()> {
    let spec = member
        .pointer_mut("/spec")
        .and_then(Value::as_object_mut)
        .context("the federation member in the base manifests has no spec")?;
    spec.remove("volumeClaimTemplates");
    spec.remove("persistentVolumeClaimRetentionPolicy");
    let volumes = member.pointer_mut("/spec/template/spec/volumes").and_then(Value::as_array_mut);
    volumes
        .context("the federation member in the base manifests has no volumes")?
        .push(json!({ "name": "state", "emptyDir": {} }));
    Ok(())
}

fn volume_claim(member: &mut Value) -> Result<&mut Value> {
    member
        .pointer_mut("/spec/volumeClaimTemplates/0")
        .context("the federation member in the base manifests has no volume claim")
}

/// Checks that the Raft times fit together. Otherwise the federation member would fail only after the installation.
///
/// # Errors
/// If they do not.
pub(super) fn check_timing(settings: &[Setting]) -> Result<()> {
    let effective = |(name, _, base): (&str, &str, u32)| {
        let key = format!("federation.timing.{name}");
        let setting = settings.iter().find(|setting| setting.key == key);
        setting.map_or(Ok(base), |setting| setting.value.parse::<u32>())
    };
    let [heartbeat, election_min, election_max] = TIMING;
    let (heartbeat, election_min, election_max) =
        (effective(heartbeat)?, effective(election_min)?, effective(election_max)?);
    anyhow::ensure!(
        heartbeat < election_min && election_min < election_max,
        "federation.timing: heartbeat must be below electionMin, and electionMin below electionMax"
    );
    Ok(())
}
