//! Commands to try next, ready to paste into the shell that started the mesh.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use isthmus_args::StateDirArg;
use isthmus_localmesh::{
    config_files::prometheus,
    plan::{
        Plan,
        workload_spec::{AddedWorkload, WorkloadKind, WorkloadSpec},
    },
    public_dns,
    state::StateDir,
};
use isthmus_mesh::{model::ingress::TARGET_PORTS, name::ServiceName, ports};

/// Returns the commands, one line each.
pub fn hints(plan: &Plan, state: &StateDir) -> String {
    let Some(first) = plan.clusters.first() else { return String::new() };
    let client = first.client_workload().map_or_else(String::new, |client| first.address_of(client).to_string());
    let control = first.addresses().control();
    if !first.has_demo() {
        // The mesh has just written this file, and the other hints hold without it.
        let added = state.added_workloads().unwrap_or_default();
        return format!(
            "{}{}dashboard: http://{control}:{}/\ntry next:\n{}{}{}  isthmus clusters; isthmus services; isthmus federation status\n\
             state and logs: {}\n",
            program_lines(&added),
            ingress_lines(plan),
            ports::DASHBOARD,
            alias_command(state),
            program_commands(&added),
            public_name_command(plan, state),
            state.path().display()
        );
    }
    let last = plan.clusters.iter().rfind(|cluster| !cluster.is_witness()).map_or("", |cluster| cluster.name.as_str());
    // One cluster alone has no details.
    let has_details = plan.clusters.iter().any(|cluster| cluster.workload("details").is_some());
    let service = if has_details { "details" } else { "reviews" };
    let name = &first.name;
    let domain = "bookinfo.svc.clusterset.local";
    let (proxy, dns_port, dashboard_port) = (ports::EXPLICIT_PROXY, ports::DNS, ports::DASHBOARD);
    let prometheus = quote(&state.path().join(prometheus::CONFIG_FILE).display().to_string());
    let [(_, http_port), _] = TARGET_PORTS;
    let page = |ingress| format!("Bookinfo:  http://{}:{http_port}/productpage\n", first.address_of(ingress));
    let page = first.ingress().map(page).unwrap_or_default();
    format!(
        "dashboard: http://{control}:{dashboard_port}/\n\
         {page}\
         try next:\n\
         {}\
         \x20 curl -x http://{client}:{proxy} http://reviews.{domain}:9080/reviews/0 --noproxy ''\n\
         \x20 curl -x http://{client}:{proxy} http://productpage.bookinfo.svc.cluster.local:9080/productpage --noproxy ''\n\
         \x20 dig @{control} -p {dns_port} {service}.{domain}\n\
         {}\
         \x20 isthmus edges --once; isthmus trace curl@{name} {service}.bookinfo\n\
         \x20 isthmus clusters; isthmus services; isthmus endpoints reviews.bookinfo; isthmus proxy-status\n\
         \x20 isthmus failover status; isthmus failover simulate\n\
         \x20 isthmus cluster drain {last} --over 10s; isthmus cluster undrain {last}\n\
         \x20 isthmus cluster kill {last}; isthmus cluster start {last}\n\
         \x20 isthmus cluster fault {name} reviews hang    # or fail, or overload; none undoes it\n\
         \x20 prometheus --config.file={prometheus} --web.listen-address=127.0.0.1:9090\n\
         {}\
         state and logs: {}; configuration: clusters/<name>/config in it\n",
        alias_command(state),
        public_name_command(plan, state),
        network_commands(plan, last),
        state.path().display()
    )
}

/// Returns a line with the addresses of each ingress.
fn ingress_lines(plan: &Plan) -> String {
    let [(_, http), (_, https)] = TARGET_PORTS;
    let lines = plan.clusters.iter().filter_map(|cluster| {
        let address = cluster.address_of(cluster.ingress()?);
        Some(format!("ingress of {}: http://{address}:{http}/, and TLS on port {https}\n", cluster.name))
    });
    lines.collect()
}

/// Returns a query for a public name, if the ingresses serve one.
fn public_name_command(plan: &Plan, state: &StateDir) -> String {
    let command = |(address, name)| format!("  dig @{address} -p {} {name}\n", ports::DNS);
    public_dns::example(plan, state).map(command).unwrap_or_default()
}

fn programs(added: &[AddedWorkload]) -> impl DoubleEndedIterator<Item = &WorkloadSpec> {
    added.iter().filter(|workload| workload.kind == WorkloadKind::Program).map(|workload| &workload.spec)
}

/// Returns `HOST:PORT` for each port of a program.
fn addresses(spec: &WorkloadSpec) -> Vec<String> {
    let Ok(service) = ServiceName::new(&spec.namespace, &spec.name) else { return vec![] };
    let host = if spec.export { service.clusterset_host() } else { service.cluster_host() };
    spec.ports.iter().map(|port| format!("{host}:{}", port.port)).collect()
}

/// Returns a line for each program, with its clusters and the addresses to call.
pub fn program_lines(added: &[AddedWorkload]) -> String {
    let mut clusters = BTreeMap::<_, BTreeSet<_>>::new();
    for spec in programs(added) {
        clusters.entry((&spec.name, addresses(spec))).or_default().insert(spec.cluster.as_str());
    }
    let mut text = String::from(if clusters.is_empty() { "" } else { "programs:\n" });
    for ((name, addresses), clusters) in clusters {
        let serves = if addresses.is_empty() { String::new() } else { format!(" serves {}", addresses.join(", ")) };
        text.push_str(&format!("  {name} in {}{serves}\n", Vec::from_iter(clusters).join(", ")));
    }
    text
}

/// The examples use the last server, because the front of an application starts after its databases.
fn program_commands(added: &[AddedWorkload]) -> String {
    let mut text = String::from("  isthmus logs --follow\n");
    let server =
        programs(added).rev().find_map(|spec| Some((spec, spec.ports.first()?, addresses(spec).into_iter().next()?)));
    let Some((WorkloadSpec { cluster, name, .. }, port, address)) = server else { return text };
    if port.protocol.as_deref().is_none_or(|protocol| protocol == "http") {
        text.push_str(&format!("  isthmus run --cluster {cluster} -- curl http://{address}/\n"));
    }
    text.push_str(&format!("  isthmus forward local 18080:{address} --cluster {cluster}    # opens 127.0.0.1:18080\n"));
    text + &format!("  isthmus cluster fault {cluster} {name} hang    # or fail, or overload; none undoes it\n")
}

/// Returns commands for the emulated network, if there is one.
fn network_commands(plan: &Plan, last: &str) -> String {
    match plan.clusters.first() {
        Some(first) if plan.uses_namespaces() => format!(
            "  isthmus link list; isthmus link set {last} --loss 2 --delay 200ms; isthmus link cut {} {last}; isthmus link heal\n",
            first.name
        ),
        _ => String::new(),
    }
}

/// Returns an alias that makes `isthmus` run this program for this mesh. It is empty if the command does so without.
fn alias_command(state: &StateDir) -> String {
    let is_default = StateDirArg::default().resolve().is_ok_and(|default| default.path() == state.path());
    let program = match std::env::current_exe() {
        Ok(current) if find_on_path("isthmus").as_ref() != Some(&current) => quote(&current.display().to_string()),
        _ => "isthmus".to_owned(),
    };
    let state_dir =
        if is_default { String::new() } else { format!(" --state-dir {}", quote(&state.path().display().to_string())) };
    match (program.as_str(), state_dir.as_str()) {
        ("isthmus", "") => String::new(),
        // The shell reads the text of an alias twice: when the alias is defined, and when it is used.
        _ => format!("  alias isthmus={}\n", in_quotes(&format!("{program}{state_dir}"))),
    }
}

/// Returns a text as one word of a POSIX shell.
pub fn quote(text: &str) -> String {
    let is_plain = text.chars().all(|character| character.is_ascii_alphanumeric() || "/._-+:,@".contains(character));
    if is_plain && !text.is_empty() { text.to_owned() } else { in_quotes(text) }
}

fn in_quotes(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Returns the program that a shell runs for this name.
fn find_on_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let file = std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| Path::is_file(file))?;
    file.canonicalize().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_localmesh::plan::bookinfo;

    #[test]
    fn paths_are_quoted_for_the_shell() {
        let text = hints(&bookinfo::plan(1, 1).unwrap(), &StateDir::new(Path::new("/tmp/ann's $mesh")).unwrap());
        assert!(text.contains(r"--config.file='/tmp/ann'\''s $mesh/"), "{text}");
        assert!(text.contains(r" --state-dir '\''/tmp/ann'\''\'\'''\''s $mesh'\'''"), "{text}");
    }

    #[test]
    fn commands_can_be_pasted_for_any_state_directory() {
        let plan = bookinfo::plan(3, 1).unwrap();
        let text = hints(&plan, &StateDir::new(Path::new("/tmp/a-mesh")).unwrap());
        let program = std::env::current_exe().unwrap();
        assert!(text.contains(&format!("alias isthmus='{} --state-dir /tmp/a-mesh'\n", program.display())), "{text}");
        assert!(text.contains("isthmus trace curl@us-east details.bookinfo\n"), "{text}");
        assert!(!text.contains("isthmus link"), "there is no network to change: {text}");
        let with_network = hints(&bookinfo::with_namespaces(plan), &StateDir::new(Path::new("/tmp/a-mesh")).unwrap());
        assert!(with_network.contains("isthmus link cut us-east eu-west;"), "{with_network}");
        let one_cluster = hints(&bookinfo::plan(1, 1).unwrap(), &StateDir::new(Path::new("/tmp/a-mesh")).unwrap());
        assert!(!one_cluster.contains("details"), "one cluster has no details: {one_cluster}");
    }
}
