//! Sidecar injection: decides whether a pod gets a sidecar, and adds it.
//!
//! All functions work on JSON documents, and are pure except that a pod with HTTP lifecycle hooks gets a random secret. The
//! webhook and `isthmus inject` both use them, so their results are the same.
//! Pods stay [`serde_json::Value`]s: only the fields that are used have types, and unknown fields are kept.
//!
//! ```text
//!                     labels, annotations           Settings                containers, volumes, probes
//! pod ──► decide ──► Inject ──────────► settings ──────────────► inject ──────────────────────────────► pod
//!           ├──────► Skip: no sidecar was requested, or the pod or its namespace opted out
//!           └──────► Refuse: a sidecar was requested but cannot work; a message says why
//! ```
//! Always true: nothing that the user wrote is lost, except for rewritten probes, hooks and Prometheus annotations,
//! Istio's label for ambient mode and its placeholders, whose originals are in the pod's status annotation.
//! Injecting a pod twice is the same as injecting it once. The additions of an older release are removed
//! exactly before new ones are added.
//!
//! | module | content |
//! | --- | --- |
//! | [`names`] | labels, annotations and containers that others rely on |
//! | [`values`] | the operator's settings for a cluster |
//! | [`pod`] | a JSON document as a pod |
//! | [`mod@decide`], `spelling` | whether a pod gets a sidecar |
//! | [`ambient`] | whether the proxy of its node serves a pod instead, and the gate of such a pod |
//! | [`annotation`] | annotations by their Isthmus or Istio name, and errors in their values |
//! | [`settings`] | the annotations of a pod combined with the operator's values |
//! | [`traffic`], [`resources`], [`quantity`], [`user_volume`], [`dns`], `image` | parts of the settings |
//! | [`placeholder`] | a container `istio-proxy` with the image `auto`, which customises the sidecar |
//! | [`probe`], `hook` | the kubelet's probes and lifecycle hooks, redirected through the sidecar |
//! | [`prometheus`] | the annotations for Prometheus, pointed at the sidecar |
//! | [`container`], [`volume`], `pull_secret`, `sidecar` | the additions to a pod |
//! | [`istio`] | the labels and hooks of pods next to a running Istio |
//! | [`status`], `copy` | the list of additions, for their removal |
//! | [`mod@inject`] | adds the sidecar, and removes it |
//! | [`mod@patch`] | the difference as a JSON Patch |
//! | [`workload`], [`manifest`] | pods inside other objects, and files of objects |

pub mod ambient;
pub mod annotation;
pub mod container;
mod copy;
pub mod decide;
pub mod dns;
mod gateway;
mod hook;
mod image;
pub mod inject;
pub mod istio;
pub mod manifest;
pub mod names;
pub mod patch;
pub mod placeholder;
pub mod pod;
pub mod probe;
pub mod prometheus;
mod pull_secret;
pub mod quantity;
pub mod resources;
pub mod settings;
mod sidecar;
mod spelling;
pub mod status;
pub mod traffic;
pub mod user_volume;
pub mod values;
pub mod volume;
pub mod workload;
mod workload_api;

pub use decide::{Decision, Namespace, decide};
pub use inject::{Injected, inject, inject_template, remove};
pub use patch::patch;
pub use values::Values;
