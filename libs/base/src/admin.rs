//! The ports 15000 (admin), 15020 (metrics) and 15021 (health) of every role.
//!
//! The admin port is the lock of the process (docs/architecture/decisions.md, 23). It is bound before anything else, and without
//! `SO_REUSEPORT`. On hosts it only answers questions. Requests that change something go to the admin socket, which is
//! accessible to the user of the process.

mod certificates;
mod guard;
mod istio;
mod socket;

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use axum::{
    Json, Router,
    extract::Query,
    http::StatusCode,
    middleware,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use futures_util::future::BoxFuture;
use isthmus_types::{name::ClusterName, ports};
use serde::Deserialize;
use tokio::net::{TcpListener, UnixListener};

use crate::{
    config::Common,
    disk,
    drain::Drain,
    http1, listen, logs,
    metrics::{self, Application, Endpoint, Registry, Source},
    readiness::Readiness,
};

pub use self::{
    certificates::{Certificates, Row},
    guard::{calling_owner, calling_user},
    istio::Quit,
};
use self::{
    guard::{NoCommands, refuse_changes, refuse_command, refuse_web_pages},
    socket::AdminSocket,
};
pub use crate::host_header::foreign_host;

/// The numbers of the three ports; 0 for any free port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// The admin port, which is also the lock.
    pub admin: u16,
    /// The port for Prometheus.
    pub metrics: u16,
    /// The port for health and readiness.
    pub health: u16,
}

/// The well-known ports.
pub const PORTS: Ports = Ports { admin: ports::ADMIN, metrics: ports::METRICS, health: ports::HEALTH };

/// The error if a port cannot be bound.
#[derive(Debug, thiserror::Error)]
#[error("{role} {name} cannot start: {source}; is it running already?")]
pub struct AdminError {
    /// The role.
    role: String,
    /// The name of the process.
    name: String,
    /// The error of the system, with the address.
    source: io::Error,
}

type Dump = Arc<dyn Fn() -> serde_json::Value + Send + Sync>;
type Guard = Box<dyn FnOnce(Router) -> Router + Send + Sync>;

/// Set in every container of a Kubernetes cluster.
const KUBERNETES_VARIABLE: &str = "KUBERNETES_SERVICE_HOST";

/// Where commands are accepted.
enum Commands {
    Tcp,
    Socket(AdminSocket),
    Nowhere(io::Error),
}

/// The three ports and the admin socket, bound but not served yet.
pub struct Admin {
    role: String,
    name: String,
    cluster: Option<ClusterName>,
    listeners: [TcpListener; 3],
    routes: Router,
    command_routes: Router,
    commands: Commands,
    guard: Guard,
    health: Router,
    dump: Option<Dump>,
    certificates: Certificates,
    metrics: Endpoint,
    own_metrics: Option<TcpListener>,
    /// `None`: the process is no proxy, and lacks Istio's endpoints.
    quit: Option<Quit>,
    is_also_on_loopback: bool,
}

impl Admin {
    /// Binds the well-known ports, the admin port first, and then the admin socket, if commands are not accepted on the
    /// admin port. Without the socket, for example on a full disk, the process runs and accepts no commands.
    ///
    /// # Errors
    /// [`AdminError`], with role, address and the likely reason: another process holds the port.
    pub fn bind(common: &Common, role: &str) -> Result<Self, AdminError> {
        Self::bind_ports(common, PORTS, role)
    }

    /// As [`Admin::bind`], for a process that shares its address with one that has the well-known ports.
    ///
    /// # Errors
    /// As [`Admin::bind`].
    pub fn bind_ports(common: &Common, ports: Ports, role: &str) -> Result<Self, AdminError> {
        let admin = Self::bind_on([common.admin_address(), common.address], ports, role, &common.name)?;
        let address = common.admin_address();
        if !address.is_loopback() && address != common.local_address() {
            tracing::warn!(%address, "the admin port answers other machines without a login; remove `admin.address`");
        }
        // An error is one of the role, which writes there later.
        let _ = disk::make_private(&common.state_dir);
        disk::remove_temporary_files(&common.state_dir);
        let settings = common.admin.clone().unwrap_or_default();
        let commands = if settings.accepts_commands_on_tcp(std::env::var_os(KUBERNETES_VARIABLE).is_some()) {
            Commands::Tcp
        } else {
            match AdminSocket::bind(&common.state_dir, settings.group.as_deref()) {
                Ok(socket) => Commands::Socket(socket),
                Err(error) => {
                    let dir = common.state_dir.display();
                    tracing::error!(%error, %dir, "cannot create the admin socket; commands are refused");
                    Commands::Nowhere(error)
                }
            }
        };
        Ok(Self { cluster: Some(common.cluster.clone()), commands, ..admin })
    }

    /// Binds the given ports, all on one address. The admin port accepts commands.
    ///
    /// # Errors
    /// As [`Admin::bind`].
    pub fn bind_at(address: IpAddr, ports: Ports, role: &str, name: &str) -> Result<Self, AdminError> {
        Self::bind_on([address, address], ports, role, name)
    }

    fn bind_on([admin, others]: [IpAddr; 2], ports: Ports, role: &str, name: &str) -> Result<Self, AdminError> {
        let bind = |address, port| {
            listen::tcp(SocketAddr::new(address, port)).map_err(|source| AdminError {
                role: role.to_owned(),
                name: name.to_owned(),
                source,
            })
        };
        let listeners = [bind(admin, ports.admin)?, bind(others, ports.metrics)?, bind(others, ports.health)?];
        Ok(Self {
            role: role.to_owned(),
            name: name.to_owned(),
            cluster: None,
            listeners,
            routes: Router::new(),
            command_routes: Router::new(),
            commands: Commands::Tcp,
            guard: Box::new(|routes| routes),
            health: Router::new(),
            dump: None,
            certificates: Certificates::default(),
            metrics: Endpoint::default(),
            own_metrics: None,
            quit: None,
            is_also_on_loopback: false,
        })
    }

    /// Returns the addresses of the ports, in the order of [`Ports`], and then that of [`Admin::own_metrics_at`].
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.listeners.iter().chain(&self.own_metrics).filter_map(|listener| listener.local_addr().ok()).collect()
    }

    /// Adds routes. On hosts, those with other methods than GET are on the admin socket only.
    #[must_use]
    pub fn router(mut self, routes: Router) -> Self {
        self.routes = self.routes.merge(routes);
        self
    }

    /// Adds routes that act for this process, whatever the method is. On hosts they are on the admin socket only.
    #[must_use]
    pub fn commands(mut self, routes: Router) -> Self {
        self.command_routes = self.command_routes.merge(routes);
        self
    }

    /// Puts a layer around all routes of the admin port, including those that every role has.
    #[must_use]
    pub fn guard(mut self, guard: impl FnOnce(Router) -> Router + Send + Sync + 'static) -> Self {
        self.guard = Box::new(guard);
        self
    }

    /// Adds routes to the health port.
    #[must_use]
    pub fn health(mut self, routes: Router) -> Self {
        self.health = self.health.merge(routes);
        self
    }

    /// Sets the content of `GET /config_dump`. It must contain no key and no token.
    #[must_use]
    pub fn config_dump(mut self, dump: impl Fn() -> serde_json::Value + Send + Sync + 'static) -> Self {
        self.dump = Some(Arc::new(dump));
        self
    }

    /// Adds metrics that are in no registry.
    #[must_use]
    pub fn metrics(mut self, source: impl Source + 'static) -> Self {
        self.metrics.sources.push(Box::new(source));
        self
    }

    /// Adds the metrics of an application to `/stats/prometheus`.
    #[must_use]
    pub fn application_metrics(mut self, application: impl Application + 'static) -> Self {
        self.metrics.application = Some(Box::new(application));
        self
    }

    /// Serves `/stats/prometheus` at a further address, without the metrics of the application.
    #[must_use]
    pub fn own_metrics_at(mut self, address: SocketAddr) -> Self {
        let warn = |error: &io::Error| tracing::warn!(%error, "metrics are served on port {} only", ports::METRICS);
        self.own_metrics = listen::tcp(address).inspect_err(warn).ok();
        self
    }

    /// Adds the endpoints with which scripts wait for Istio's proxy and end it.
    #[must_use]
    pub fn istio_endpoints(mut self, quit: Quit) -> Self {
        self.quit = Some(quit);
        self
    }

    /// Serves all ports on `localhost` too. It is for a pod, whose loopback addresses are its own.
    #[must_use]
    pub fn also_on_loopback(mut self) -> Self {
        self.is_also_on_loopback = true;
        self
    }

    /// Returns the list of certificates that `GET /certificates` shows. Certificates can be added at any time.
    #[must_use]
    pub fn certificates(&self) -> Certificates {
        self.certificates.clone()
    }

    fn version_info(&self) -> serde_json::Value {
        let role = &self.role;
        let name = &self.name;
        let cluster = &self.cluster;
        let mut version = serde_json::json!({
            "role": role,
            "name": name,
            "cluster": cluster,
            "version": env!("CARGO_PKG_VERSION"),
            "commit": crate::version::commit(),
        });
        if let (Commands::Socket(socket), Some(fields)) = (&self.commands, version.as_object_mut()) {
            fields.insert("admin_socket".into(), socket.path.display().to_string().into());
        }
        version
    }

    /// Serves the three ports until everything must end. They stay open during the drain.
    pub fn serve(self, registry: Registry, readiness: Readiness, drain: Drain) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let cluster = self.cluster.as_ref().map_or("", ClusterName::as_str);
            let registered = metrics::component_info(&registry, cluster, &self.role);
            if let Err(error) = registered.and(registry.register(Box::new(self.certificates.clone()))) {
                tracing::debug!(%error, "a metric cannot be registered");
            }
            let admin = admin_routes(self.version_info(), drain.clone());
            let [mut metrics, own] = Endpoint { registry, ..self.metrics }.routes();
            let health = health_routes(readiness.clone());
            let mut admin = admin.merge(metrics.clone()).merge(health.clone());
            if let Some(quit) = self.quit {
                let istio = istio::Endpoints { quit, readiness, drain: drain.clone() };
                admin = admin.merge(istio.admin_routes());
                metrics = metrics.merge(health.clone()).merge(istio.agent_routes());
            }
            let health = health.merge(self.health);
            if let Some(dump) = self.dump {
                admin = admin.route("/config_dump", get(move || std::future::ready(Json(dump()))));
            }
            let certificates = self.certificates;
            admin = admin.route("/certificates", get(move || std::future::ready(Json(certificates.rows()))));
            let (on_tcp, on_socket) = divide(admin.merge(self.routes), self.command_routes, self.commands);
            let on_tcp = (self.guard)(on_tcp).layer(middleware::from_fn(refuse_web_pages));
            if self.is_also_on_loopback {
                let [on_admin, on_metrics, on_health] = &self.listeners;
                serve_on_loopback(on_admin, &on_tcp, &drain);
                serve_on_loopback(on_metrics, &metrics, &drain);
                serve_on_loopback(on_health, &health, &drain);
                self.own_metrics.iter().for_each(|listener| serve_on_loopback(listener, &own, &drain));
            }
            let socket_drain = drain.clone();
            let serve_socket = async move {
                if let Some((listener, routes)) = on_socket {
                    http1::serve_unix(listener, routes, socket_drain).await;
                }
            };
            let serve_own = async {
                if let Some(listener) = self.own_metrics {
                    http1::serve(listener, own, drain.clone()).await;
                }
            };
            let [on_admin, on_metrics, on_health] = self.listeners;
            tokio::join!(
                http1::serve(on_admin, on_tcp, drain.clone()),
                http1::serve(on_metrics, metrics, drain.clone()),
                http1::serve(on_health, health, drain.clone()),
                serve_own,
                serve_socket,
            );
        })
    }
}

/// Serves the port of a listener on the loopback addresses of both families, because `localhost` may be either.
fn serve_on_loopback(listener: &TcpListener, routes: &Router, drain: &Drain) {
    let Ok(bound) = listener.local_addr() else { return };
    for address in listen::loopbacks().into_iter().filter(|address| *address != bound.ip()) {
        match listen::tcp(SocketAddr::new(address, bound.port())) {
            Ok(listener) => drop(tokio::spawn(http1::serve(listener, routes.clone(), drain.clone()))),
            Err(error) => tracing::warn!(%error, "a port is not served on every loopback address"),
        }
    }
}

/// Returns the routes of the admin port, and the admin socket with its routes.
fn divide(routes: Router, command_routes: Router, commands: Commands) -> (Router, Option<(UnixListener, Router)>) {
    let (reason, socket) = match commands {
        Commands::Tcp => return (routes.merge(command_routes), None),
        Commands::Socket(AdminSocket { path, listener }) => (NoCommands::UseSocket(path), Some(listener)),
        Commands::Nowhere(error) => (NoCommands::NoSocket(error.to_string()), None),
    };
    let reason = Arc::new(reason);
    let everything = routes.clone().merge(command_routes.clone());
    let refused = command_routes.layer(middleware::from_fn_with_state(Arc::clone(&reason), refuse_command));
    let questions = routes.layer(middleware::from_fn_with_state(reason, refuse_changes));
    (questions.merge(refused), socket.map(|listener| (listener, everything)))
}

fn health_routes(readiness: Readiness) -> Router {
    let ready = get(move || {
        let missing = readiness.missing();
        let status = if missing.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        async move { (status, Json(serde_json::json!({ "ready": missing.is_empty(), "missing": missing }))) }
    });
    Router::new()
        .route("/healthz", get(|| std::future::ready("ok\n")))
        .route("/readyz", ready.clone())
        .route("/healthz/ready", ready)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LevelQuery {
    level: String,
    /// The time after which the configured filter applies again.
    seconds: Option<u32>,
}

fn admin_routes(version: serde_json::Value, drain: Drain) -> Router {
    let version = get(move || std::future::ready(Json(version)));
    let trigger = drain.trigger();
    let drain = post(move || {
        trigger.drain("requested on the admin port");
        std::future::ready("draining\n")
    });
    let level = get(|| async { format!("{}\n", logs::level().unwrap_or_else(|| "fixed".into())) });
    let level = level.post(set_level).delete(async || level_response(logs::reset_level()));
    Router::new().route("/version", version).route("/drain", drain).route("/logging", level)
}

async fn set_level(Query(LevelQuery { level, seconds }): Query<LevelQuery>) -> Response {
    let duration = seconds.map(|seconds| Duration::from_secs(seconds.into()));
    level_response(logs::set_level(&level, duration).map(|()| level))
}

fn level_response(level: Result<String, String>) -> Response {
    match level {
        Ok(level) => format!("{level}\n").into_response(),
        Err(reason) => (StatusCode::BAD_REQUEST, format!("{reason}\n")).into_response(),
    }
}
