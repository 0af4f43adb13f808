//! Makes this command the only one that runs a switchover to a cluster ([`isthmus_mesh::single_active::Ownership`]).

use std::{convert::Infallible, time::Duration};

use anyhow::{Result, bail};
use http::Method;
use isthmus_access::target::ControlPlane;
use isthmus_api::ClaimRequest;
use isthmus_client::admin;
use isthmus_mesh::{
    name::ClusterName,
    single_active::{Claim, Occupied},
};
use isthmus_output::stderr;

use super::clusters::Clusters;
use crate::author;

const PATH: &str = "/api/switchovers/claims";
const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(3);

/// Runs `work` as the owner of the switchover to a cluster.
pub(super) async fn as_owner<T>(
    clusters: &Clusters<'_>,
    cluster: &ClusterName,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let claimant = Claimant { clusters, control: clusters.control(cluster)? };
    claimant.take().await?;
    let result = tokio::select! {
        result = work => result,
        never = claimant.renew() => match never {},
    };
    claimant.send(Claim::Release).await;
    result
}

struct Claimant<'a> {
    clusters: &'a Clusters<'a>,
    control: &'a ControlPlane,
}

impl Claimant<'_> {
    async fn take(&self) -> Result<()> {
        let Some(first) = self.send(Claim::Take).await else { return Ok(()) };
        stderr::write_line(format!(
            "A command of {} has this switchover; checking whether it still runs.",
            first.author
        ));
        loop {
            tokio::time::sleep(INTERVAL).await;
            match self.send(Claim::TakeAfter(first.generation)).await {
                None => return Ok(()),
                Some(occupied) if occupied.generation == first.generation => {}
                Some(occupied) => bail!(occupied),
            }
        }
    }

    async fn renew(&self) -> Infallible {
        loop {
            tokio::time::sleep(INTERVAL).await;
            // Control has restarted, and has forgotten the claim.
            if self.send(Claim::Renew).await.is_some_and(|occupied| occupied.remaining_ms == 0) {
                self.send(Claim::Take).await;
            }
        }
    }

    /// Returns who occupies the switchover. A claim that fails is no obstacle: release 0.4.0 knows no claims, and later
    /// releases check the owner again at each step.
    async fn send(&self, claim: Claim) -> Option<Occupied> {
        let mut request = ClaimRequest::new(self.clusters.service.clone(), self.clusters.owner, claim);
        request.author = author::current_user();
        let body = serde_json::to_value(request).ok()?;
        let response = match claim {
            Claim::Renew | Claim::Release => admin::post_json(self.control.admin_address, PATH, &body, TIMEOUT).await,
            _ => author::send(self.control, Method::POST, PATH, &body, self.clusters.args.timeout).await,
        };
        serde_json::from_value(response.ok()?).ok()?
    }
}
