//! Two generations in one process.

use std::{net::TcpListener, sync::Arc};

use prost::Message;
use tokio::sync::watch;

use super::*;
use crate::ambient::status::Status;

fn holding(uid: String) -> wire::Holding {
    wire::Holding { pod_uid: uid, sandbox: 7, phase: wire::holding::Phase::Serving.into() }
}

#[test]
fn the_messages_keep_their_encoding() {
    let request = |request| wire::Request { version: VERSION, request: Some(request) }.encode_to_vec();
    assert_eq!(request(Request::Describe(wire::Describe {})), [8, 1, 18, 0]);
    let borrow = wire::Borrow { pod_uid: "a".into(), sandbox: 7 };
    assert_eq!(request(Request::Borrow(borrow)), [8, 1, 26, 5, 10, 1, b'a', 16, 7]);

    let reply = |reply| wire::Reply { reply: Some(reply) }.encode_to_vec();
    let holdings = wire::Holdings { pods: vec![holding("a".into())] };
    assert_eq!(reply(Reply::Holdings(holdings)), [10, 9, 10, 7, 10, 1, b'a', 16, 7, 24, 2]);
    let generation = wire::Generation { started_at: 9, is_terminating: true, is_working: true, has_plugin: true };
    assert_eq!(reply(Reply::Generation(generation)), [18, 8, 8, 9, 16, 1, 24, 1, 32, 1]);
    let kinds = KINDS.map(|(_, kind)| i32::from(kind)).to_vec();
    assert_eq!(reply(Reply::Listeners(wire::Listeners { kinds })), [26, 6, 10, 4, 1, 2, 3, 4]);
    assert_eq!(reply(Reply::Refusal("a".into())), [34, 1, b'a']);
}

#[tokio::test]
async fn a_generation_describes_many_pods_lends_listeners_and_refuses_another_version() {
    let folder = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| Directory { path: folder.path().to_owned(), own_name: name.into() });
    let holdings = (0..500).map(|number| format!("{number:036}")).map(|uid| (uid.clone(), holding(uid))).collect();
    let description = Description { name: "old".into(), holdings, ..Description::default() };
    let (_status, published) = watch::channel(Status { description: description.clone(), ..Status::default() });
    let (inputs, mut received) = mpsc::channel(1);
    tokio::spawn(old.listen(published, inputs).unwrap());
    fs::write(old.socket("killed"), "").unwrap();
    assert_eq!(new.describe_all(&[]).await, [description]);

    let kinds = KINDS.map(|(listener, _)| listener).to_vec();
    let sockets = kinds.iter().map(|_| TcpListener::bind("127.0.0.1:0").unwrap().into()).collect();
    let listeners = Arc::new(Listeners::adopt(kinds, sockets).unwrap());
    let ports = listeners.ports();
    tokio::spawn(async move {
        while let Some(input) = received.recv().await {
            if let Input::Lend { sandbox: 7, reply, .. } = input {
                reply.send(Arc::clone(&listeners)).unwrap();
            }
        }
    });
    assert_eq!(new.borrow("old", "a", 7).await.unwrap().ports(), ports);
    assert_eq!(new.borrow("old", "a", 8).await.unwrap_err().to_string(), "it has no listeners in that sandbox");

    let connection = Connection::connect(&old.socket("old")).unwrap();
    let request = wire::Request { version: 2, request: Some(Request::Describe(wire::Describe {})) };
    connection.send(&request, &[]).await.unwrap();
    assert!(receive(&connection).await.unwrap_err().to_string().contains("version 2"));
}
