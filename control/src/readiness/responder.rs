//! Answers other clusters. A cluster may ask only about services that are exported to it. It gets the needs only of a
//! service that it exports too, and admissions only for identities of its own trust domain.

use std::sync::Arc;

use isthmus_dashboard::summary::{Part, Rehearsal};
use isthmus_mesh::{name::ClusterName, readiness::Finding};

use super::{
    protocol::{Content, Query, RESPONSE_PAGE_BYTES, Reply, Request, Response, page},
    revisions::Revisions,
};
use crate::reconciler::RehearsalInputs;

/// The result of the last pass, with the inputs that its revisions stand for. Clones share all of it.
#[derive(Clone)]
pub(super) struct Responder {
    pub(super) inputs: RehearsalInputs,
    pub(super) revisions: Revisions,
    pub(super) summary: Part<Rehearsal>,
    /// All findings, also those that the summary leaves out.
    pub(super) findings: Arc<[Finding]>,
}

impl Responder {
    /// Returns `None` if `from` is no member.
    pub(super) fn respond(&self, from: &ClusterName, request: &Request) -> Option<Response> {
        self.inputs.remote.memberships.get(from)?;
        Some(match request {
            Request::Queries(queries) => {
                let replies = queries.iter().map(|query| self.reply(from, query));
                Response::Replies { revision: self.revisions.cluster, replies: page(replies, RESPONSE_PAGE_BYTES) }
            }
            Request::Findings { offset } => Response::Findings {
                digest: self.summary.findings_digest,
                findings: page(self.findings.iter().skip(*offset).cloned(), RESPONSE_PAGE_BYTES),
            },
        })
    }

    fn reply(&self, from: &ClusterName, query: &Query) -> Reply {
        let inputs = &self.inputs;
        let service = query.service();
        let is_consumer = inputs.consumers(service).is_some_and(|consumers| consumers.include(from));
        let Some(&revision) = self.revisions.services.get(service).filter(|_| is_consumer) else {
            return Reply { revision: 0, content: Some(Content::Refused) };
        };
        let trust_domain = inputs.remote.memberships.get(from).map(|member| &member.trust_domain);
        let content = match query {
            Query::Revision(_) => None,
            Query::Needs(_) if inputs.exporters(service).any(|exporter| exporter == from) => Some(
                inputs.needs(service).and_then(|needs| needs.try_into().ok()).map_or(Content::Invalid, Content::Needs),
            ),
            Query::Admission(question) if trust_domain == Some(question.caller.trust_domain()) => {
                Some(Content::Admission(Arc::new(inputs.configuration.answer(question))))
            }
            Query::Needs(_) | Query::Admission(_) => Some(Content::Refused),
        };
        Reply { revision, content }
    }
}
