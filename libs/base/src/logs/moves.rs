//! Where the code that logs has moved since each release. When you move such code, add its released name here.

/// The name of a crate or module in a release, and a module that has its log lines today. A row also holds for the
/// children of the module. Rows are not chained, and a module that was divided has several rows.
pub(super) const MOVES: &[(&str, &str)] = &[
    ("isthmus_ca::service", "isthmus_ca::grpc"),
    ("isthmus_control::cluster", "isthmus_control::kubernetes::token_reviewer"),
    ("isthmus_control::cluster::injecting", "isthmus_control::kubernetes::injection_values"),
    ("isthmus_control::desk::compiling", "isthmus_control::reconciler::compilation"),
    ("isthmus_control::desk::compiling", "isthmus_control::reconciler::finding_log"),
    ("isthmus_control::desk::compiling", "isthmus_control::reconciler::steering"),
    ("isthmus_control::desk::replicas", "isthmus_control::reconciler::replication"),
    ("isthmus_control::desk::reports", "isthmus_control::reconciler::handle"),
    ("isthmus_control::desk::reports", "isthmus_control::reconciler::reports"),
    ("isthmus_control::desk::steering", "isthmus_control::reconciler::steering"),
    ("isthmus_control::desk::wishes", "isthmus_control::reconciler::operations"),
    ("isthmus_control::heard", "isthmus_control::federation::remote_state"),
    ("isthmus_control::keeping", "isthmus_control::ca::sync"),
    ("isthmus_control::kubernetes::webhooks", "isthmus_control::kubernetes::injection_values"),
    ("isthmus_control::listener", "isthmus_control::federation::watch_stream"),
    ("isthmus_control::plugged::watcher", "isthmus_control::ca::rotation"),
    ("isthmus_control::reconciler::compilation", "isthmus_control::reconciler::finding_log"),
    ("isthmus_control::replicas::service", "isthmus_control::replicas::grpc"),
    ("isthmus_control::replicas::siblings", "isthmus_control::replicas::peers"),
    ("isthmus_control::service", "isthmus_control::run"),
    ("isthmus_control::sources::cluster", "isthmus_control::sources::api_server"),
    ("isthmus_control::speaker", "isthmus_control::federation::publisher"),
    ("isthmus_control::voice", "isthmus_control::federation::publish_stream"),
    ("isthmus_control::webhook::listener", "isthmus_control::webhook::server"),
    ("isthmus_control::whereabouts", "isthmus_control::sources::resolver"),
    ("isthmus_federation::member::conversing", "isthmus_federation::member::requests"),
    ("isthmus_federation::member::dial", "isthmus_federation::dialer::errors"),
    ("isthmus_federation::member::keeper", "isthmus_federation::dialer::errors"),
    ("isthmus_federation::member::keeper", "isthmus_federation::member::background"),
    ("isthmus_federation::member::keeper", "isthmus_federation::member::raft_membership"),
    ("isthmus_federation::member::shunning", "isthmus_federation::member::local_ejection"),
    ("isthmus_federation::raft::machine", "isthmus_federation::raft::state_machine"),
    ("isthmus_federation::view", "isthmus_federation::store"),
    ("isthmus_gateway::egress", "isthmus_gateway::outbound"),
    ("isthmus_gateway::ingress", "isthmus_gateway::inbound"),
    ("isthmus_gateway::local", "isthmus_gateway::outbound"),
    ("isthmus_gateway::notices", "isthmus_gateway::path_updates"),
    ("isthmus_gateway::remote", "isthmus_gateway::inbound"),
    ("isthmus_gateway::run", "isthmus_gateway::shutdown"),
    ("isthmus_gateway::service", "isthmus_gateway::run"),
    ("isthmus_gateway::service", "isthmus_gateway::shutdown"),
    ("isthmus_gateway::tunnel::accept", "isthmus_gateway::peering::accept"),
    ("isthmus_gateway::tunnel::control", "isthmus_gateway::peering::control_stream"),
    ("isthmus_gateway::tunnel::dial", "isthmus_gateway::peering::dial"),
    ("isthmus_kubernetes::bundle", "isthmus_kubernetes::webhook_ca_bundle"),
    ("isthmus_kubernetes::forward", "isthmus_kubernetes::kubectl::port_forward"),
    ("isthmus_kubernetes::imports", "isthmus_kubernetes::service_imports"),
    ("isthmus_kubernetes::vault", "isthmus_kubernetes::shared_secret"),
    ("isthmus_kubernetes::vault::asking", "isthmus_kubernetes::shared_secret::retry"),
    ("isthmus_kubernetes::watch::objects", "isthmus_kubernetes::watch::list_watch"),
    ("isthmus_kubernetes::watch::presence", "isthmus_kubernetes::watch::crd"),
    ("isthmus_proxy::detect::opaque", "isthmus_proxy::protocol::detect::opaque"),
    ("isthmus_proxy::dns", "isthmus_proxy::outbound::dns"),
    ("isthmus_proxy::export", "isthmus_proxy::tasks::export"),
    ("isthmus_proxy::filter_chain::compression::encoder", "isthmus_proxy::filters::chain::compression::encoder"),
    ("isthmus_proxy::filter_chain::rate_limit_service", "isthmus_proxy::filters::chain::rate_limit_service"),
    ("isthmus_proxy::filters", "isthmus_proxy::worker::filters"),
    ("isthmus_proxy::forward", "isthmus_proxy::routing::forward"),
    ("isthmus_proxy::forward::opening", "isthmus_proxy::routing::forward::stream_opener"),
    ("isthmus_proxy::gateway_client", "isthmus_proxy::tasks::gateway_client"),
    ("isthmus_proxy::istio::certificate", "isthmus_proxy::worker::istio::certificate"),
    ("isthmus_proxy::listeners::captured", "isthmus_proxy::listeners"),
    ("isthmus_proxy::listeners::services", "isthmus_proxy::listeners::frontends"),
    ("isthmus_proxy::notices", "isthmus_proxy::tasks::gateway_client"),
    ("isthmus_proxy::outbound::destination", "isthmus_proxy::routing::route::destination"),
    ("isthmus_proxy::outbound::filtering::rate_limit_service", "isthmus_proxy::filters::chain::rate_limit_service"),
    ("isthmus_proxy::outbound::forward", "isthmus_proxy::routing::forward"),
    ("isthmus_proxy::outbound::forward::open_stream", "isthmus_proxy::routing::forward::stream_opener"),
    ("isthmus_proxy::probes", "isthmus_proxy::inbound::probes"),
    ("isthmus_proxy::response", "isthmus_proxy::protocol::response"),
    ("isthmus_proxy::route::destination", "isthmus_proxy::routing::route::destination"),
    ("isthmus_proxy::script_programs", "isthmus_proxy::worker::script_programs"),
    ("isthmus_proxy::servers", "isthmus_proxy::tls::servers::acceptors"),
    ("isthmus_proxy::stream", "isthmus_proxy::outbound::stream"),
    ("isthmus_proxy::telemetry::log", "isthmus_proxy::telemetry::access_log"),
    ("isthmus_proxy::udp::flow", "isthmus_proxy::outbound::udp::flow"),
    ("isthmus_proxy::worker::open_connections", "isthmus_proxy::worker::routed"),
    ("isthmus_proxy::workload_api", "isthmus_proxy::tasks::workload_api"),
    ("isthmus_runtime", "isthmus_base"),
    ("isthmus_runtime::disk::keeper", "isthmus_base::disk::state_file"),
    ("isthmus_runtime::enrolment::asking", "isthmus_base::enrolment::ca_client"),
    ("isthmus_runtime::grpc::guest", "isthmus_base::grpc::anonymous"),
    ("isthmus_runtime::listen", "isthmus_base::accept"),
    ("isthmus_scenarios", "isthmus_localmesh"),
    ("isthmus_scenarios::socket", "isthmus_localmesh::command_socket"),
];

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;

    /// Returns the directory of a crate of this workspace.
    fn directory_of(name: &str) -> Option<PathBuf> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let header = format!("[package]\nname = \"{}\"", name.replace('_', "-"));
        let entries = [".", "cli", "libs"].into_iter().flat_map(|parent| root.join(parent).read_dir().unwrap());
        entries.map(|entry| entry.unwrap().path()).find(|directory| {
            std::fs::read_to_string(directory.join("Cargo.toml")).is_ok_and(|manifest| manifest.contains(&header))
        })
    }

    #[test]
    fn every_new_name_is_a_module_of_this_workspace() {
        for &(old, new) in MOVES {
            let (name, module) = new.split_once("::").unwrap_or((new, "lib"));
            let file = format!("src/{}.rs", module.replace("::", "/"));
            let exists = directory_of(name).is_some_and(|directory| directory.join(file).is_file());
            assert!(exists, "{new} is gone; correct the row of {old}, and add a row for {new} if a release had it");
        }
    }
}
