//! The forms of earlier releases, as programs of those releases use them.

#![allow(deprecated)]

use std::{sync::Arc, time::Duration};

use isthmus_kubernetes::{
    Client,
    gateway_api::{self, Injector, Updates},
    leader::LeaderStatus,
};
use isthmus_runtime::drain::Drain;
use tokio::{net::TcpListener, sync::watch, time::timeout};

const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn the_controller_calls_the_api_server_once_it_has_a_list_and_ends_with_the_drain() {
    let api_server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", api_server.local_addr().unwrap());
    let client = Client::try_from(kube::Config::new(url.parse().unwrap())).unwrap();
    let injector: Injector = Arc::new(|template, _| Ok(template.clone()));
    let (lists, received) = watch::channel::<Updates>(None);
    let (_leader, status) = watch::channel(LeaderStatus::Leader);
    let (trigger, drain) = Drain::pair();
    let running = tokio::spawn(gateway_api::run(client, injector, None, received, status, drain));

    lists.send(Some(Arc::default())).unwrap();
    timeout(LIMIT, api_server.accept()).await.unwrap().unwrap();
    trigger.close("the test is over");
    timeout(LIMIT, running).await.unwrap().unwrap();
}
