//! Local ports that lead to one service each, for clients that know neither a proxy nor the names of the mesh.

use std::{io, net::SocketAddr, rc::Rc};

use isthmus_http::Transport;
use isthmus_runtime::listen;
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpStream};

use super::{
    CONFIGURATION_WAIT, accept,
    application_users::{self, ApplicationUsers},
    serve_client,
};
use crate::{config::Forward, error::Error, security::refusal_reason::RefusalReason, worker::Worker};

/// Opens the ports. They stay open while their services are unknown, so that no other user can take them.
pub(super) fn listen(worker: &Rc<Worker>, users: &Rc<ApplicationUsers>) -> Result<(), Error> {
    for forward in &worker.shared.config.forwards {
        let listener = users.guard(bind(forward.address).map_err(Error::io("cannot listen on a port"))?);
        let forward = Rc::new(forward.clone());
        let users = Rc::clone(users);
        accept(worker, listener, move |worker, client| {
            serve(worker, Rc::clone(&forward), users.allow(&client), client)
        });
    }
    Ok(())
}

/// After a boot, the bridge of the containers may get its address later than the sidecar starts.
fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    match listen::tcp_shared(address) {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {}
        bound => return bound,
    }
    let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
    // Linux takes this option for IPv6 too.
    socket.set_freebind_v4(true)?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.bind(&address.into())?;
    socket.listen(i32::MAX)?;
    TcpListener::from_std(socket.into())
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
