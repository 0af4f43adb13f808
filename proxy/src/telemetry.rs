//! Metrics and access log. One record ends a request or a connection and writes both, so they cannot disagree.

mod access_log;
mod attributes;
pub(crate) mod call_span;
pub(crate) mod calls;
pub(crate) mod certificate;
pub(crate) mod decisions;
pub(crate) mod details;
mod encode;
mod external_hosts;
mod family;
pub(crate) mod head;
pub(crate) mod istio;
mod labels;
mod log_scope;
pub(crate) mod metadata;
mod metrics;
pub(crate) mod outputs;
pub(crate) mod queue;
mod record;
pub(crate) mod sampling;
pub(crate) mod script_metadata;
mod series;
pub(crate) mod signals;
mod span;
mod tap;
pub(crate) mod tls;

use std::{rc::Rc, time::Duration};

use self::{external_hosts::ExternalHosts, metrics::Recorder};
pub(crate) use self::{
    labels::{DestinationService, GrpcStatus, PeerLabels},
    metrics::Metrics,
    record::{Record, Reporter},
    series::Counter,
};
use crate::clock::now;

/// The telemetry of a worker.
pub(crate) struct Telemetry {
    pub(crate) metrics: Metrics,
    pub(crate) log: signals::Signals,
    pub(crate) external_hosts: ExternalHosts,
    recorder: Recorder,
}

impl Telemetry {
    pub(crate) fn new(metrics: Metrics, log: signals::Signals) -> Self {
        Self { recorder: Recorder::new(metrics.clone(), now()), metrics, log, external_hosts: ExternalHosts::default() }
    }

    /// Records a finished request.
    pub(crate) fn record_request(&mut self, record: &Record) {
        if record.details.is_recorded.get() {
            return;
        }
        self.recorder.request(record, self.log.metric_overrides(record.reporter));
        self.log.write(record);
    }

    /// Returns the counters of the messages of a gRPC call: from the client, and to it.
    pub(crate) fn message_counters(&mut self, record: &Record) -> [Counter; 2] {
        self.recorder.messages(record, self.log.metric_overrides(record.reporter))
    }

    /// Records an opened connection. From now on [`Record::add_bytes`] counts in the metrics too.
    pub(crate) fn record_opened(&mut self, record: &mut Record) {
        record.opened = Some(Rc::new(self.recorder.opened(record, self.log.metric_overrides(record.reporter))));
    }

    /// Records a closed connection.
    pub(crate) fn record_closed(&mut self, record: &Record) {
        self.recorder.closed(record, self.log.metric_overrides(record.reporter));
        self.log.write(record);
    }

    /// Records a connection that a security policy has kept from its server.
    pub(crate) fn record_denied(&mut self, mut record: Record) {
        record.upstream = "".into();
        self.record_opened(&mut record);
        self.record_closed(&record);
    }

    /// Lets go of what is not used.
    pub(crate) fn clean_up(&mut self, now: Duration) {
        self.recorder.clean_up(now);
        self.external_hosts.evict(now.saturating_sub(self.metrics.eviction));
    }
}
