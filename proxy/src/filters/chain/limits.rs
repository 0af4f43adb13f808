//! Checks the local, shared and global rate limits of a request.

use isthmus_http::RequestHead;
use isthmus_mesh::{
    model::filter::{Action, Bucket, GlobalLimit, Rejection},
    request::{
        filter::{Call, Charge, charges, descriptors},
        rate_limit::Grant,
        response_flag::ResponseFlag,
    },
};

use super::{ActiveFilters, rate_limit_service};
use crate::{
    protocol::{local_reply::local_reply, mesh_headers::RESPONSE_FLAGS},
    routing::forward::Outcome,
};

/// Why a request is not forwarded.
enum Denial<'a> {
    OverLimit(&'a Rejection),
    Unchecked(&'static str),
}

impl<'a> ActiveFilters<'a> {
    /// Takes the tokens for a request. Returns the answer if a limit refuses it.
    pub(super) async fn limit(&mut self, call: &Call<'_>, head: &RequestHead) -> Option<Outcome> {
        Some(match self.check_limits(call).await.err()? {
            Denial::OverLimit(rejection) => self.reject(head, rejection),
            Denial::Unchecked(why) => Outcome::failed(ResponseFlag::RateLimitServiceError, why.into()),
        })
    }

    async fn check_limits(&mut self, call: &Call<'_>) -> Result<(), Denial<'a>> {
        for charge in charges(&self.applicable, call, || fastrand::u32(..)) {
            let grant = self.worker.shared.tokens.take(&charge).await.map_err(Denial::Unchecked)?;
            if let Some(grant) = grant
                && let Charge { rejection: Some(rejection), bucket, .. } = charge
            {
                self.note_quota(rejection, bucket, grant);
                if grant.tokens == 0 {
                    return Err(Denial::OverLimit(rejection));
                }
            }
        }
        for filter in self.applicable.clone() {
            if let Action::GlobalLimit(limit) = &filter.action {
                Box::pin(self.check_global(limit, call)).await?;
            }
        }
        Ok(())
    }

    async fn check_global(&mut self, limit: &'a GlobalLimit, call: &Call<'_>) -> Result<(), Denial<'a>> {
        let descriptors = descriptors(&self.applicable, limit.stage, call);
        if descriptors.is_empty() {
            return Ok(());
        }
        let Some(answer) = rate_limit_service::ask(self.worker, limit, descriptors).await else {
            let why = "a rate limit fails closed, and its service does not answer";
            return if limit.fails_closed { Err(Denial::Unchecked(why)) } else { Ok(()) };
        };
        for (bucket, grant) in answer.quotas() {
            self.note_quota(&limit.rejection, bucket, grant);
        }
        self.additional.extend(answer.headers());
        if answer.is_over_limit() { Err(Denial::OverLimit(&limit.rejection)) } else { Ok(()) }
    }

    fn note_quota(&mut self, rejection: &'a Rejection, bucket: Bucket, grant: Grant) {
        if let Some(style) = &rejection.quota_headers
            && self.quota.is_none_or(|(.., least)| grant.remaining <= least.remaining)
        {
            self.quota = Some((style, bucket, grant));
        }
    }

    fn reject(&mut self, head: &RequestHead, rejection: &'a Rejection) -> Outcome {
        self.rejection = Some(rejection);
        let mut response = local_reply(head, rejection.status, rejection.grpc_status, rejection.body.as_bytes());
        response.headers.append(RESPONSE_FLAGS, ResponseFlag::RateLimited.as_str().as_bytes());
        Outcome::local(response, Some(ResponseFlag::RateLimited))
    }
}
