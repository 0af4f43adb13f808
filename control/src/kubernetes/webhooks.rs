//! Starts the webhooks with their serving certificate.

use std::net::SocketAddr;

use isthmus_mesh::ports;
use isthmus_runtime::{drain::Drain, listen};
use tokio::task::JoinSet;

use super::Observability;
use crate::{
    ca::Authority,
    config::Config,
    error::Error,
    tasks::SpawnBoxed,
    webhook::{self, Injector},
};

/// Serves the webhooks until the drain closes.
///
/// # Errors
/// [`Error::Listen`], or [`Error::Webhook`] without a certificate.
pub(super) fn start(
    config: &Config,
    injector: Injector,
    authority: &Authority,
    observability: Observability<'_>,
    (tasks, drain): (&mut JoinSet<()>, &Drain),
) -> Result<(), Error> {
    let address = SocketAddr::new(config.common.address, config.webhook_port.unwrap_or(ports::WEBHOOKS));
    let listener = listen::tcp(address).map_err(|source| Error::Listen { address, source })?;
    let certificate = authority.webhook_certificate()?;
    let shown_certificate = certificate.clone();
    observability.certificates.add("webhook", move || shown_certificate.validity());
    tasks.spawn_boxed(certificate.clone().run_renewal(drain.clone()));
    let (metrics, serving) = (webhook::Metrics::new(observability.registry)?, drain.clone());
    tasks.spawn_boxed(async move { webhook::serve(listener, certificate, injector, metrics, serving).await });
    Ok(())
}
