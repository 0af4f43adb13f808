//! A caller keeps its identity if a ServiceEntry leads it to an import.

use super::*;
use crate::{applications::egress::entry, support::PORT};

#[tokio::test]
async fn an_entry_for_an_import_is_called_through_the_mesh() {
    let mut mesh = YamlMesh::start("").await;
    for resolution in ["DNS", "DNS_ROUND_ROBIN"] {
        let spec = format!("resolution: {resolution}, endpoints: [{{address: ratings.bookinfo.svc.clusterset.local}}]");
        for (rules, expected) in [(FROM_CURL, [true, true]), (DENY_WEST, [true, false])] {
            mesh.apply(&[entry("former.test", "HTTP", PORT, &spec), policy(rules)].concat()).await;
            for (way, expected) in WAYS.into_iter().zip(expected) {
                let client = mesh.client(way, Speaks::Http1, "former.test");
                assert_eq!(is_allowed(&client, &client.get("/", &[]).await), expected, "{resolution} {rules}");
            }
        }
    }
}
