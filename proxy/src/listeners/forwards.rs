//! Local ports that lead to one service each, for clients that know neither a proxy nor the names of the mesh.

use std::rc::Rc;

use isthmus_http::Transport;
use tokio::net::TcpStream;

use super::{
    CONFIGURATION_WAIT, accept,
    application_users::{self, ApplicationUsers},
    bind, serve_client,
};
use crate::{config::Forward, error::Error, security::refusal_reason::RefusalReason, worker::Worker};

/// Opens the ports. They stay open while their services are unknown, so that no other user can take them.
pub(super) fn listen(worker: &Rc<Worker>, users: &Rc<ApplicationUsers>) -> Result<(), Error> {
    for forward in &worker.shared.config.forwards {
        let listener = bind(forward.address)?;
        let forward = Rc::new(forward.clone());
        let users = Rc::clone(users);
        accept(worker, listener, move |worker, client| {
            serve(worker, Rc::clone(&forward), users.allow(&client), client)
        });
    }
    Ok(())
}

async fn serve(worker: Rc<Worker>, forward: Rc<Forward>, is_allowed: bool, client: TcpStream) {
    if !is_allowed {
        return application_users::refuse(&worker, &client);
    }
    let _ = tokio::time::timeout(CONFIGURATION_WAIT, worker.shared.until_configured()).await;
    let service = worker.shared.snapshot.load().callable_host(&forward.host, forward.port);
    let Some((state, scope)) = service else {
        RefusalReason::UnknownAddress.count(&worker, "outbound");
        // A clean close would look like an answer of the service.
        return client.reset();
    };
    serve_client(worker, state, scope, forward.port, client).await;
}
