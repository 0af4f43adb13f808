//! Annotations in the place of the fields that name clusters. The CRDs of Istio and of other implementations of MCS lack those
//! fields, and an API server drops what its CRD lacks.

/// `spec.consumers` of a ServiceExport.
pub const CONSUMERS: &str = "isthmus.dev/consumers";
/// `clusters` for all rules of an AuthorizationPolicy.
pub const SOURCE_CLUSTERS: &str = "isthmus.dev/source-clusters";
/// `notClusters` for all rules of an AuthorizationPolicy.
pub const NOT_SOURCE_CLUSTERS: &str = "isthmus.dev/not-source-clusters";
/// The annotations that users write.
pub const ALL: [&str; 3] = [CONSUMERS, SOURCE_CLUSTERS, NOT_SOURCE_CLUSTERS];
/// Control adds this to its copy of an object that has lost such a field. The value is the reason why the object is invalid.
pub const DROPPED_FIELD: &str = "isthmus.dev/dropped-field";
