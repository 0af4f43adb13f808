//! Leader election at a real API server: `ISTHMUS_KUBECONFIG=… cargo test -p isthmus-kubernetes --test it election:: --
//! --ignored`.

use std::time::Duration;

use isthmus_kubernetes::{
    ApiServerConfig, Client,
    leader::{LeaderElector, LeaderStatus},
};
use isthmus_runtime::drain::{Drain, DrainTrigger};
use tokio::{sync::watch, task::JoinHandle};

const TIMEOUT: Duration = Duration::from_secs(60);

struct Replica {
    leader_status: watch::Receiver<LeaderStatus>,
    trigger: DrainTrigger,
    task: JoinHandle<()>,
}

fn replica(client: &Client, lease: &str, name: &str) -> Replica {
    let (sender, leader_status) = watch::channel(LeaderStatus::default());
    let (trigger, drain) = Drain::pair();
    let elector = LeaderElector::new(client.clone(), "default", lease, name);
    Replica { leader_status, trigger, task: tokio::spawn(elector.run(sender, drain)) }
}

async fn wait_until_leader(replica: &mut Replica) {
    tokio::time::timeout(TIMEOUT, replica.leader_status.wait_for(|status| status.is_leader()))
        .await
        .expect("it becomes the leader in time")
        .unwrap();
}

#[tokio::test]
#[ignore = "needs a Kubernetes cluster; use .ci/long"]
async fn another_replica_takes_over_when_the_leader_ends() {
    let kubeconfig = std::env::var_os("ISTHMUS_KUBECONFIG").expect("ISTHMUS_KUBECONFIG names a cluster for tests");
    let client =
        ApiServerConfig { kubeconfig: Some(kubeconfig.into()), ..ApiServerConfig::default() }.client().await.unwrap();
    let lease = "isthmus-test-election";
    let mut first = replica(&client, lease, "first");
    wait_until_leader(&mut first).await;
    let mut second = replica(&client, lease, "second");
    first.trigger.drain("the test says so");
    first.task.await.unwrap();
    assert_eq!(*first.leader_status.borrow(), LeaderStatus::Follower);
    wait_until_leader(&mut second).await;
    // A killed leader releases nothing, so its Lease has to expire.
    second.task.abort();
    let mut third = replica(&client, lease, "third");
    wait_until_leader(&mut third).await;
    third.trigger.drain("the test says so");
    third.task.await.unwrap();
}
