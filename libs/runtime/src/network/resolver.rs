//! Resolves names as a pod does: by its nameservers and its search domains, from its own address.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::OnceLock,
    time::Duration,
};

use hickory_proto::rr::Name;
use hickory_resolver::{
    Resolver,
    config::{LookupIpStrategy, NameServerConfig, ResolveHosts, ResolverConfig, ServerOrderingStrategy},
    net::runtime::{RuntimeProvider, TokioHandle, TokioTime, iocompat::AsyncIoTokioAsStd},
};
use isthmus_mesh::family;
use tokio::net::{TcpStream, UdpSocket};

use super::{SocketKind, Sockets};
use crate::metrics::Pending;

/// The `ndots` that the kubelet gives a pod.
const NDOTS: usize = 5;
/// The most answers that are kept for one pod. Its application chooses the names.
const CACHED_ANSWERS: u64 = 128;
/// The limit for a TCP connection to a nameserver, unless the resolver names one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The resolver of one pod. Most pods never need it, so it is built by its first query.
pub(super) struct PodResolver {
    sockets: Sockets,
    nameservers: Vec<IpAddr>,
    search_domains: Vec<String>,
    resolver: OnceLock<Result<Box<Resolver<Provider>>, String>>,
}

impl PodResolver {
    pub(super) fn new(sockets: Sockets, nameservers: Vec<IpAddr>, search_domains: Vec<String>) -> Self {
        Self { sockets, nameservers, search_domains, resolver: OnceLock::new() }
    }

    /// Returns the addresses of a host, those of IPv4 first if the pod has a route to them (RFC 6724, 6, rule 1).
    pub(super) async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let resolver = self.resolver.get_or_init(|| self.build());
        let resolver = resolver.as_ref().map_err(|reason| io::Error::other(reason.clone()))?;
        let found = resolver.lookup_ip(host).await.map_err(io::Error::other)?;
        let mut addresses: Vec<_> = found.iter().map(|address| SocketAddr::new(address, port)).collect();
        addresses.sort_by_key(SocketAddr::is_ipv6);
        if let [first @ SocketAddr::V4(_), .., SocketAddr::V6(_)] = *addresses.as_slice()
            && self.lacks_route(first).await
        {
            addresses.sort_by_key(SocketAddr::is_ipv4);
        }
        Ok(addresses)
    }

    /// Asks the kernel. No packet is sent.
    async fn lacks_route(&self, to: SocketAddr) -> bool {
        let Ok(socket) = self.sockets.udp(SocketAddr::new(family::unspecified(to.ip()), 0)).await else { return false };
        socket.connect(to).await.is_err()
    }

    fn build(&self) -> Result<Box<Resolver<Provider>>, String> {
        let search = self.search_domains.iter().filter_map(|domain| Name::from_ascii(domain).ok()).collect();
        let servers = self.nameservers.iter().copied().map(NameServerConfig::udp_and_tcp).collect();
        let provider = Provider { sockets: self.sockets.clone(), tasks: TokioHandle::default() };
        let mut builder = Resolver::builder_with_config(ResolverConfig::from_parts(None, search, servers), provider);
        let options = builder.options_mut();
        options.ndots = NDOTS;
        options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
        options.cache_size = CACHED_ANSWERS;
        // That file is the node proxy's, and not the pod's.
        options.use_hosts_file = ResolveHosts::Never;
        options.num_concurrent_reqs = 1;
        options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
        builder.build().map(Box::new).map_err(|error| format!("the pod has no resolver: {error}"))
    }
}

/// Gives the resolver the sockets of the pod.
#[derive(Clone)]
struct Provider {
    sockets: Sockets,
    tasks: TokioHandle,
}

impl RuntimeProvider for Provider {
    type Handle = TokioHandle;
    type Timer = TokioTime;
    type Udp = UdpSocket;
    type Tcp = AsyncIoTokioAsStd<TcpStream>;

    fn create_handle(&self) -> TokioHandle {
        self.tasks.clone()
    }

    fn connect_tcp(
        &self,
        server: SocketAddr,
        _local: Option<SocketAddr>,
        timeout: Option<Duration>,
    ) -> Pending<'static, io::Result<Self::Tcp>> {
        let sockets = self.sockets.clone();
        Box::pin(async move {
            let connecting = sockets.tcp(SocketKind::Tcp, server).await?.connect(server);
            let stream = tokio::time::timeout(timeout.unwrap_or(CONNECT_TIMEOUT), connecting).await??;
            Ok(AsyncIoTokioAsStd(stream))
        })
    }

    fn bind_udp(&self, local: SocketAddr, _server: SocketAddr) -> Pending<'static, io::Result<UdpSocket>> {
        let sockets = self.sockets.clone();
        Box::pin(async move { sockets.udp(local).await })
    }
}
