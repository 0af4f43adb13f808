//! HTTP/1.1 through the proxy of a pod that has a budget.

use isthmus_http::{batching::PIECE_SIZE, memory::Budget};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{connect, read_until, with_budget, write};

#[tokio::test]
async fn a_stalled_download_spends_the_budget_and_another_one_still_arrives_whole() {
    let budget = Budget::new(1);
    with_budget(&budget, async |listener, proxy| {
        let request = "GET / HTTP/1.1\r\nHost: shop\r\n\r\n";
        let (_stalled, mut flooding) = connect(&listener, proxy, request).await;
        write(&mut flooding, "HTTP/1.1 200 OK\r\nContent-Length: 1000000000\r\n\r\n").await;
        let body: Vec<u8> = (0..300_000_u32).map(|index| (index % 251) as u8).collect();
        // The socket takes no more once the proxy has stopped reading it.
        while flooding.try_write(&body).is_ok() || budget.used() == 0 {
            tokio::task::yield_now().await;
        }

        let (mut client, mut application) = connect(&listener, proxy, request).await;
        write(&mut application, "HTTP/1.1 200 OK\r\nContent-Length: 300000\r\n\r\n").await;
        read_until(&mut client, "\r\n\r\n").await;
        let mut received = vec![0; body.len()];
        tokio::try_join!(application.write_all(&body), client.read_exact(&mut received)).unwrap();
        assert!(received == body);
        assert!(budget.used() < 2 * PIECE_SIZE && budget.throttled() > 0, "{budget:?}");
    })
    .await;
    assert_eq!(budget.used(), 0);
}
