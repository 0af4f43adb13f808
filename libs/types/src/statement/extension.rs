//! Divides the content of a statement into the part that every release reads, and an extension.
//!
//! Releases 0.1.0 and 0.2.0 refuse a content with a field that they do not know, and a Raft snapshot that contains such
//! a content. They pass over a new field of the signed envelope, and keep it in their logs and snapshots. So whatever is
//! newer than these releases travels in that field (docs/architecture/decisions.md, 47).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::Value;

use super::{
    Content,
    operation::Operation,
    operation_ends::{Cancellation, MAX_CANCELLATIONS, OperationEnds},
    single_active::View,
};
use crate::{
    failover_policy::{Connections, SingleActive, Spill, WhenFull},
    mcs::{ExportDetails, ExportedPod},
    name::ServiceName,
};

/// The version of the extensions that this release writes. New fields need no new version, because readers skip them.
/// An extension of a higher version has changed the meaning of a field, and is not read.
pub const VERSION: u32 = 1;
/// The most bytes of an extension. A summary with [`crate::mcs::MAX_PODS`] pods has less than half of that.
pub const MAX_EXTENSION_SIZE: usize = 1 << 20;

/// A content as it is signed and sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Encoded {
    /// The JSON that every release reads.
    pub content: Vec<u8>,
    /// The JSON of the extension. Empty if the content has none.
    pub extension: Vec<u8>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Extension {
    version: u32,
    /// [`super::Export::details`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    export: Option<Box<ExportDetails>>,
    /// [`super::Summary::pods`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pods: Vec<ExportedPod>,
    /// [`crate::failover_policy::FailoverPolicy::spill`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    spill: Option<Spill>,
    /// [`crate::failover_policy::FailoverPolicy::when_full`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    when_full: Option<WhenFull>,
    /// [`super::ClusterInfo::zone_drains`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    zone_drains: Option<Vec<Operation>>,
    /// [`super::ClusterInfo::operation_ends`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    operation_ends: Option<Box<OperationEnds>>,
    /// [`crate::failover_policy::FailoverPolicy::single_active`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    single_active: Option<SingleActive>,
    /// [`super::ClusterInfo::single_active`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    single_active_views: BTreeMap<ServiceName, View>,
    /// [`crate::failover_policy::FailoverPolicy::connections`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    connections: Option<Connections>,
    /// [`crate::failover_policy::PublishedPolicy::partial`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    partial: bool,
    /// [`Operation::close_connections`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    close_connections: bool,
}

#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

impl Content {
    /// Encodes it for a signed statement.
    ///
    /// # Errors
    /// Fails if the content cannot be written as JSON.
    pub fn encode(&self) -> serde_json::Result<Encoded> {
        let empty = Extension { version: VERSION, ..Extension::default() };
        let (base, extension) = match self {
            Self::Export(export) if export.details.is_some() => {
                let mut base = export.clone();
                let extension = Extension { export: base.details.take(), ..empty };
                (Self::Export(base), extension)
            }
            Self::Summary(summary) if !summary.pods.is_empty() => {
                let mut base = summary.clone();
                let extension = Extension { pods: std::mem::take(&mut base.pods), ..empty };
                (Self::Summary(base), extension)
            }
            Self::FailoverPolicy(policy)
                if policy.spec.spill.is_some()
                    || policy.spec.when_full.is_some()
                    || policy.spec.single_active.is_some()
                    || policy.spec.connections.is_some()
                    || policy.partial =>
            {
                let mut base = policy.clone();
                let extension = Extension {
                    spill: base.spec.spill.take(),
                    when_full: base.spec.when_full.take(),
                    single_active: base.spec.single_active.take(),
                    connections: base.spec.connections.take(),
                    partial: std::mem::take(&mut base.partial),
                    ..empty
                };
                (Self::FailoverPolicy(base), extension)
            }
            Self::ClusterInfo(info)
                if info.zone_drains.is_some() || info.operation_ends.is_some() || !info.single_active.is_empty() =>
            {
                let mut base = info.clone();
                let extension = Extension {
                    zone_drains: base.zone_drains.take(),
                    operation_ends: base.operation_ends.take(),
                    single_active_views: std::mem::take(&mut base.single_active),
                    ..empty
                };
                (Self::ClusterInfo(base), extension)
            }
            Self::Operation(operation) if operation.close_connections => {
                let base = Operation { close_connections: false, ..operation.clone() };
                (Self::Operation(base), Extension { close_connections: true, ..empty })
            }
            _ => return Ok(Encoded { content: serde_json::to_vec(self)?, extension: vec![] }),
        };
        Ok(Encoded { content: serde_json::to_vec(&base)?, extension: serde_json::to_vec(&extension)? })
    }

    /// Decodes the part of a statement that every release reads.
    ///
    /// # Errors
    /// Fails if the JSON is no content, or has a field that belongs into the extension. Earlier releases refuse such a
    /// statement, and all members must judge a statement alike.
    pub fn decode(json: &[u8]) -> serde_json::Result<Self> {
        let content: Self = serde_json::from_slice(json)?;
        if names_extension_field(&content, json)? {
            return Err(serde::de::Error::custom("it has a field that belongs into the extension"));
        }
        Ok(content)
    }

    /// Adds what the extension of its statement says. An empty extension, and one of a later version, add nothing.
    ///
    /// # Errors
    /// Fails if the extension is malformed. The content is unchanged then.
    pub fn extend(&mut self, extension: &[u8]) -> serde_json::Result<()> {
        if extension.is_empty() || serde_json::from_slice::<Versioned>(extension)?.version > VERSION {
            return Ok(());
        }
        let extension: Extension = serde_json::from_slice(extension)?;
        match self {
            Self::Export(export) => export.details = extension.export,
            Self::Summary(summary) => summary.pods = extension.pods,
            Self::FailoverPolicy(policy) => {
                policy.spec.spill = extension.spill;
                policy.spec.when_full = extension.when_full;
                policy.spec.single_active = extension.single_active;
                policy.spec.connections = extension.connections;
                policy.partial = extension.partial;
            }
            Self::Operation(operation) => operation.close_connections = extension.close_connections,
            Self::ClusterInfo(info) => {
                info.zone_drains = extension.zone_drains;
                // Other operations are statements of their own, which earlier releases follow too.
                info.zone_drains.iter_mut().for_each(|all| all.retain(|one| one.action.zone().is_some()));
                info.operation_ends = extension.operation_ends;
                info.single_active = extension.single_active_views;
                if let Some(ends) = &mut info.operation_ends {
                    ends.cancellations.truncate(MAX_CANCELLATIONS);
                    ends.cancellations.retain(Cancellation::is_valid);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Returns true if `json`, which decodes to `content`, has a field of the extension. An empty value such as `"pods":[]`
/// counts, although the decoded content does not show it.
fn names_extension_field(content: &Content, json: &[u8]) -> serde_json::Result<bool> {
    // The position counts the kind and the fields that earlier releases have.
    let (names, position): (&[&str], usize) = match content {
        Content::Export(_) => (&["details"], 6),
        Content::Summary(_) => (&["pods"], 8),
        Content::ClusterInfo(_) => (&["zoneDrains", "operationEnds", "singleActive"], 5),
        Content::FailoverPolicy(_) => return Ok(policy_names_extension_field(&serde_json::from_slice(json)?)),
        Content::Operation(operation) if operation.action.zone().is_some() => return Ok(true),
        Content::Operation(_) => (&["closeConnections"], 9),
        _ => return Ok(false),
    };
    // Serde also reads a struct from the array of its fields.
    if json.trim_ascii_start().starts_with(b"[") {
        return Ok(serde_json::from_slice::<Vec<IgnoredAny>>(json)?.len() > position);
    }
    let fields = serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(json)?;
    Ok(names.iter().any(|name| fields.contains_key(*name)))
}

/// As [`names_extension_field`], for a policy. Its fields are one level down, in its `spec`.
fn policy_names_extension_field(policy: &Value) -> bool {
    // The positions are those of `partial` and `spec` in the statement, and of `spill` in the `spec`.
    if policy.get("partial").or_else(|| policy.get(5)).is_some() {
        return true;
    }
    match policy.get("spec").or_else(|| policy.get(4)) {
        Some(Value::Object(spec)) => {
            ["spill", "whenFull", "singleActive", "connections"].iter().any(|name| spec.contains_key(*name))
        }
        Some(Value::Array(spec)) => spec.len() > 7,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statement::Export;

    const BASE: &str = r#"{"kind":"export","service":"shop/db","ports":[],"consumers":"all"}"#;

    fn extended(extension: &str) -> Content {
        let mut content = Content::decode(BASE.as_bytes()).unwrap();
        content.extend(extension.as_bytes()).unwrap();
        content
    }

    #[test]
    fn the_details_of_an_export_travel_beside_a_content_that_earlier_releases_read() {
        let extension = concat!(
            r#"{"version":1,"export":{"createdMs":7,"properties":{"headless":true,"ipFamilies":["IPv6"],"#,
            r#""ports":[{"name":"dns","port":53,"protocol":"UDP","targetPort":1053}]}}}"#
        );
        let content = extended(extension);
        assert_eq!(content.encode().unwrap(), Encoded { content: BASE.into(), extension: extension.into() });
        assert!(Content::decode(&serde_json::to_vec(&content).unwrap()).is_err());
    }

    /// Checks that an extension travels beside its base, and that no member accepts its fields in a content.
    fn assert_travels_beside(base: &str, extension: &str) -> Content {
        let mut content = Content::decode(base.as_bytes()).unwrap();
        let plain = content.encode().unwrap();
        content.extend(extension.as_bytes()).unwrap();
        assert_eq!(content.encode().unwrap(), Encoded { extension: extension.into(), ..plain });
        assert!(Content::decode(&serde_json::to_vec(&content).unwrap()).is_err());
        content
    }

    #[test]
    fn single_active_travels_only_in_the_extension() {
        let policy =
            r#"{"namespace":"shop","name":"db","createdMs":1,"spec":{"singleActive":{"initialCluster":"east"}}}"#;
        let record = crate::statement::single_active::Record::initial("east".parse().unwrap());
        let view = View { record, challenge: u64::MAX, answers: BTreeMap::new() };
        let single_active = [("shop/db".parse().unwrap(), view)].into();
        let info = crate::statement::ClusterInfo { single_active, ..Default::default() };
        for content in [Content::FailoverPolicy(serde_json::from_str(policy).unwrap()), Content::ClusterInfo(info)] {
            assert!(Content::decode(&serde_json::to_vec(&content).unwrap()).is_err());
            let encoded = content.encode().unwrap();
            let mut received = Content::decode(&encoded.content).unwrap();
            received.extend(&encoded.extension).unwrap();
            assert_eq!(received, content);
        }
    }

    #[test]
    fn earlier_releases_read_a_policy_without_spill_and_when_full() {
        let base = r#"{"kind":"failoverPolicy","namespace":"shop","name":"p","createdMs":7,"spec":{}}"#;
        assert_travels_beside(base, r#"{"version":1,"spill":"Tier"}"#);
        assert_travels_beside(base, r#"{"version":1,"partial":true}"#);
        assert_travels_beside(base, r#"{"version":1,"connections":{"closeOver":"5s"}}"#);
        assert_travels_beside(base, r#"{"version":1,"whenFull":"Fail"}"#);
        assert!(Content::decode(base.replace("{}", r#"{"spill":null}"#).as_bytes()).is_err());
    }

    #[test]
    fn earlier_releases_see_no_operation_in_the_drain_of_a_zone() {
        let base = r#"{"kind":"card","region":"r","zones":["a"],"gateways":{}}"#;
        let extension = concat!(
            r#"{"version":1,"zoneDrains":[{"name":"drain-east.a","deed":{"verb":"drainZone","cluster":"east","#,
            r#""zone":"a"},"for":"1h","by":"ann","reason":"","atMs":7}]}"#
        );
        let drain = assert_travels_beside(base, extension).operations()[0].clone();
        assert_eq!(drain.action.operation_name(), drain.name);
        assert!(Content::decode(&serde_json::to_vec(&Content::Operation(drain)).unwrap()).is_err());
    }

    #[test]
    fn earlier_releases_read_a_card_without_the_ends_of_operations() {
        let base = r#"{"kind":"card","region":"r","zones":["a"],"gateways":{}}"#;
        let extension = concat!(
            r#"{"version":1,"operationEnds":{"cancellations":[{"origin":"east","name":"drain-eu","createdMs":7,"#,
            r#""ended":{"by":"ann"}}],"watermark":{"untilMs":5,"except":[3]}}}"#
        );
        assert_travels_beside(base, extension);
    }

    #[test]
    fn a_new_field_is_skipped_and_a_later_version_is_not_read() {
        let known = extended(r#"{"version":1,"new":1,"export":{"createdMs":7,"properties":{"new":1}}}"#);
        assert!(matches!(known, Content::Export(Export { details: Some(_), .. })));
        assert_eq!(extended(r#"{"version":2,"export":"changed"}"#), extended(""));
    }
}
