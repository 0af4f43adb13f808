//! Renders the outcome of a simulation: tables of services and clusters, and warnings.

use std::collections::BTreeMap;

use isthmus_mesh::{failover::service_forecast::ImporterForecast, name::ClusterName};
use isthmus_output::table;

use super::outcome::{ClusterLoad, ExcludedClients, MIN_RATE, Outcome, Overload, UnservedService};
use crate::failover::status::{format_percent, format_split};

pub fn render(outcome: &Outcome) -> String {
    let mut text = format!("if {}\n", outcome.scenario());
    text.push_str(&table::render_rows(
        &["SERVICE", "IMPORTER", "REQ/S", "NOW", "THEN"],
        outcome.services.iter().map(service_row),
    ));
    let clusters = outcome.clusters.iter().map(cluster_row);
    text.push_str("\n\n");
    text.push_str(&table::render_rows(&["CLUSTER", "REQ/S NOW", "THEN", "CAPACITY", "UTILIZATION THEN"], clusters));
    text.push('\n');
    for load in &outcome.clusters {
        text.extend(load.overloads.iter().map(|overload| overload_warning(&load.cluster, overload)));
    }
    text.extend(outcome.refused().map(refusal_warning));
    text.extend(outcome.excluded_clients.iter().map(excluded_clients_warning));
    text.push_str(&ramping_warnings(&outcome.services));
    text.extend(outcome.unknown_callers.iter().map(|cluster| {
        format!(
            "! calls made in {cluster} do not move with their services; upgrade its control plane to include that\n"
        )
    }));
    text.push('\n');
    match outcome.loss() {
        _ if !outcome.unserved.is_empty() => text.push_str("services that no cluster could serve\n"),
        Some(loss) => text.push_str(&format!("requests would be lost: {loss}\n")),
        None => text.push_str("every service would be served\n"),
    }
    text.extend(outcome.unserved.iter().map(unserved_warning));
    text
}

fn service_row(forecast: &ImporterForecast) -> Vec<String> {
    let mut then = format_split(&forecast.then);
    if forecast.refused_per_second >= MIN_RATE {
        let refused = format_percent(forecast.refused_per_second / forecast.then_per_second);
        then.push_str(&format!(", refused {refused}"));
    }
    let mut rate = format!("{:.1}", forecast.requests_per_second);
    if (forecast.then_per_second - forecast.requests_per_second).abs() >= MIN_RATE {
        rate.push_str(&format!(" → {:.1}", forecast.then_per_second));
    }
    vec![forecast.service.clone(), forecast.importer.clone(), rate, format_split(&forecast.current), then]
}

fn cluster_row(load: &ClusterLoad) -> Vec<String> {
    let mark = if load.overloads.is_empty() { "" } else { " !" };
    let number = |value: f64| format!("{value:.1}");
    vec![
        load.cluster.to_string(),
        number(load.current),
        number(load.then),
        load.capacity.map_or_else(|| "-".into(), number),
        format!("{}{mark}", load.utilization.map_or_else(|| "-".into(), format_percent)),
    ]
}

fn overload_warning(
    cluster: &ClusterName,
    Overload { service, demand, available, is_policy_limit }: &Overload,
) -> String {
    match is_policy_limit {
        true => format!(
            "! {service} in {cluster} would get {demand:.1} requests per second, the limit is {available:.1}; the \
             others go to the next cluster that can take them\n"
        ),
        false => format!(
            "! {service} in {cluster} would get {demand:.1} requests per second, {} of the capacity of its endpoints \
             ({available:.1})\n",
            format_percent(demand / available)
        ),
    }
}

fn refusal_warning(forecast: &ImporterForecast) -> String {
    format!(
        "! {} from {}: {:.1} of {:.1} requests per second would be refused, because all clusters are at their limits\n",
        forecast.service, forecast.importer, forecast.refused_per_second, forecast.then_per_second
    )
}

fn excluded_clients_warning(ExcludedClients { cluster, requests_per_second }: &ExcludedClients) -> String {
    let rate = requests_per_second.map_or_else(String::new, |rate| format!(" ({rate:.1} requests per second now)"));
    format!(
        "! the clients of {cluster}{rate} are not included, because they fail with it; use --drained {cluster} to \
         include them\n"
    )
}

/// Returns one line for each cluster whose shares are changing.
fn ramping_warnings(forecasts: &[ImporterForecast]) -> String {
    let mut by_cluster = BTreeMap::<&ClusterName, Vec<String>>::new();
    for forecast in forecasts {
        for (cluster, ramping) in &forecast.ramping {
            let (share, target) = (format_percent(ramping.share), format_percent(ramping.target));
            let change = format!("{} from {}: {share}, target {target}", forecast.service, forecast.importer);
            by_cluster.entry(cluster).or_default().push(change);
        }
    }
    let line = |(cluster, changes): (&ClusterName, Vec<String>)| {
        let more = if changes.len() > 1 { format!(" and {} more", changes.len() - 1) } else { String::new() };
        let first = changes.first().map_or("", String::as_str);
        format!("! shares of {cluster} are changing ({first}{more}); THEN uses the final shares\n")
    };
    by_cluster.into_iter().map(line).collect()
}

fn unserved_warning(unserved: &UnservedService) -> String {
    let already = if unserved.is_already_unserved { " (already now)" } else { "" };
    format!(
        "! {} from {}, {:.1} requests per second: {}{already}\n",
        unserved.service, unserved.importer, unserved.then_per_second, unserved.reason
    )
}

#[cfg(test)]
mod tests {
    use isthmus_api::RampingShare;

    use super::*;
    use crate::failover::simulate::outcome::tests::{chain, clusters_down, name, sample_forecast, target};

    #[test]
    fn a_capacity_that_moved_calls_would_exceed_is_the_last_word() {
        let mut rows = chain(vec![target("us", 1.0, None)]);
        rows[0].callers = None;
        let text = render(&Outcome::new(clusters_down(&["eu"]), &rows, vec![]));
        let overload = "! shop/back in us would get 200.0 requests per second, 200 % of the capacity";
        assert!(text.contains("0.0 → 200.0") && text.contains(overload), "{text}");
        assert!(text.contains("! calls made in us do not move with their services"), "{text}");
        assert!(
            text.ends_with("requests would be lost: the capacity of shop/back in us would be exceeded\n"),
            "{text}"
        );
    }

    #[test]
    fn forecast_lists_traffic_overloads_refusals_and_unserved_services() {
        let targets = vec![target("us", 0.75, Some(30.0)), target("ap", 0.25, Some(15.0))];
        let mut cart = sample_forecast("shop/cart", "ap", 50.0, targets);
        cart.ramping = [(name("us"), RampingShare { share: 0.3, target: 1.0 })].into();
        let rows = [cart, sample_forecast("shop/pay", "ap", 2.0, vec![])];
        let text = render(&Outcome::new(clusters_down(&["eu"]), &rows, vec![]));
        let cells = |line: usize| text.lines().nth(line).unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(cells(0), "if eu were down");
        assert_eq!(cells(2), "shop/cart ap 50.0 eu 100 % us 60 %, ap 30 %, refused 10 %");
        assert_eq!(cells(3), "shop/pay ap 2.0 eu 100 % none");
        assert_eq!([cells(6), cells(7)], ["ap 0.0 15.0 - - !", "us 0.0 30.0 200.0 15 % !"]);
        let lines: Vec<_> = text.lines().skip(8).collect();
        assert_eq!(
            lines,
            [
                "! shop/cart in ap would get 25.0 requests per second, the limit is 15.0; the others go to the next \
                 cluster that can take them",
                "! shop/cart in us would get 42.5 requests per second, the limit is 30.0; the others go to the next \
                 cluster that can take them",
                "! shop/cart from ap: 5.0 of 50.0 requests per second would be refused, because all clusters are at \
                 their limits",
                "! the clients of eu are not included, because they fail with it; use --drained eu to include them",
                "! shares of us are changing (shop/cart from ap: 30 %, target 100 %); THEN uses the final shares",
                "",
                "services that no cluster could serve",
                "! shop/pay from ap, 2.0 requests per second: only eu can serve it",
            ]
        );
    }
}
