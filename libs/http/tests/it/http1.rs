//! What an application and its client see of each other through a proxy, over HTTP/1.1.

use crate::support::{connect, read_all, read_until, with_proxy, write};
use tokio::{io::AsyncWriteExt, net::TcpStream};

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

#[tokio::test]
async fn heads_arrive_byte_by_byte_without_the_fields_of_the_connection() {
    with_proxy(async |listener, proxy| {
        let fields = "Host: App:80\r\nX-CorrelationID: 1\r\nB: 2\r\nx-correlationid:\r\nEmpty: \r\nLatin: \u{e9}\r\n";
        let line = "FETCH /a?f={\"id\":[1|2]}&q=<b>#part HTTP/1.1\r\n";
        let request = format!("{line}{fields}Connection: X-Hop\r\nX-Hop: 1\r\nKeep-Alive: 5\r\n\r\n");
        let (mut client, mut application) = connect(&listener, proxy, &request).await;
        let expected = format!("{line}{fields}\r\n").replace("correlationid:\r", "correlationid: \r");
        assert_eq!(read_until(&mut application, "\r\n\r\n").await, expected);
        let response = "HTTP/1.1 299 Fine, mostly\r\nX-AuthToken: 1\r\nSet-Cookie: a\r\nset-cookie: b\r\n";
        write(&mut application, &format!("{response}Connection: close\r\nContent-Length: 2\r\n\r\nok")).await;
        assert_eq!(read_until(&mut client, "\r\n\r\nok").await, format!("{response}Content-Length: 2\r\n\r\nok"));
        drop(application);
        write(&mut client, "GET / HTTP/1.1\r\n\r\n").await;
        let mut application = listener.accept().await.unwrap().0;
        write(&mut application, OK).await;
        assert_eq!(read_until(&mut client, "ok").await, OK, "the client's connection outlives the application's");
    })
    .await;
}

#[tokio::test]
async fn chunks_and_trailers_pass_both_ways_for_every_method() {
    with_proxy(async |listener, proxy| {
        let chunked = "Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\nDigest: 1\r\n\r\n";
        let (mut client, mut application) = connect(&listener, proxy, &format!("GET / HTTP/1.1\r\n{chunked}")).await;
        assert_eq!(read_until(&mut application, "1\r\n\r\n").await, format!("GET / HTTP/1.1\r\n{chunked}"));
        write(&mut application, &format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n{chunked}")).await;
        assert_eq!(read_until(&mut client, "1\r\n\r\n").await, format!("HTTP/1.1 200 OK\r\n{chunked}"));
    })
    .await;
}

#[tokio::test]
async fn a_chunk_arrives_with_its_line_end_before_the_next_one_is_sent() {
    with_proxy(async |listener, proxy| {
        let head = "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n";
        let (mut client, mut application) = connect(&listener, proxy, head).await;
        read_until(&mut application, "\r\n\r\n").await;
        write(&mut application, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n").await;
        read_until(&mut client, "\r\n\r\n").await;
        // Large chunks are written from another buffer than small ones.
        for size in [1, 20_000, 5] {
            let chunk = format!("{size:x}\r\n{}!\r\n", "x".repeat(size - 1));
            write(&mut client, &chunk).await;
            assert_eq!(read_until(&mut application, "!\r\n").await.matches('x').count(), size - 1);
            write(&mut application, &chunk).await;
            assert_eq!(read_until(&mut client, "!\r\n").await.matches('x').count(), size - 1);
        }
        write(&mut application, "0\r\n\r\n").await;
        assert_eq!(read_until(&mut client, "\r\n\r\n").await, "0\r\n\r\n");
    })
    .await;
}

#[tokio::test]
async fn a_body_that_ends_with_the_connection_becomes_chunked_or_ends_so_for_http_1_0() {
    with_proxy(async |listener, proxy| {
        for (version, expected) in [
            ("1.1", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n"),
            ("1.0", "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nhello"),
        ] {
            let (mut client, mut application) =
                connect(&listener, proxy, &format!("GET / HTTP/{version}\r\n\r\n")).await;
            read_until(&mut application, "\r\n\r\n").await;
            write(&mut application, "HTTP/1.0 200 OK\r\n\r\nhello").await;
            drop(application);
            client.shutdown().await.unwrap();
            assert_eq!(read_all(&mut client).await.replace("Connection: close\r\nT", "T"), expected);
        }
    })
    .await;
}

#[tokio::test]
async fn a_cut_off_response_is_not_taken_for_a_complete_one() {
    with_proxy(async |listener, proxy| {
        for (version, head) in [("1.1", "Content-Length: 99"), ("1.1", "Transfer-Encoding: chunked"), ("1.0", "A: b")] {
            let (mut client, mut application) =
                connect(&listener, proxy, &format!("GET / HTTP/{version}\r\n\r\n")).await;
            read_until(&mut application, "\r\n\r\n").await;
            write(&mut application, &format!("HTTP/1.1 200 OK\r\n{head}\r\n\r\n5\r\nhello\r\n")).await;
            read_until(&mut client, "hello").await;
            application.set_zero_linger().unwrap();
            drop(application);
            let rest = read_all(&mut client).await;
            assert!(!rest.contains("0\r\n\r\n") && (version == "1.1" || rest.ends_with("<reset>")), "{head}: {rest:?}");
        }
    })
    .await;
}

#[tokio::test]
async fn an_early_response_reaches_a_client_that_is_still_sending() {
    with_proxy(async |listener, proxy| {
        let head = "POST /file HTTP/1.1\r\nContent-Length: 3000000\r\n\r\n";
        let (mut client, mut application) = connect(&listener, proxy, head).await;
        read_until(&mut application, "\r\n\r\n").await;
        let refusal = "HTTP/1.1 401 Unauthorized\r\nContent-Length: 3\r\nConnection: close\r\n\r\nno\n";
        write(&mut application, refusal).await;
        application.shutdown().await.unwrap();
        drop(application);
        client.write_all(&vec![b'x'; 3_000_000]).await.unwrap();
        assert_eq!(read_all(&mut client).await, refusal);
    })
    .await;
}

#[tokio::test]
async fn interim_responses_come_from_the_application() {
    with_proxy(async |listener, proxy| {
        let head = "PUT / HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n";
        let (mut client, mut application) = connect(&listener, proxy, head).await;
        assert_eq!(read_until(&mut application, "\r\n\r\n").await, head);
        let interim = "HTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\n\r\nHTTP/1.1 100 Continue\r\n\r\n";
        write(&mut application, interim).await;
        assert_eq!(read_until(&mut client, "Continue\r\n\r\n").await, interim);
        write(&mut client, "body").await;
        read_until(&mut application, "body").await;
        write(&mut application, OK).await;
        assert_eq!(read_until(&mut client, "ok").await, OK);
        drop(application);

        let (mut client, mut application) = connect(&listener, proxy, head).await;
        write(&mut application, "HTTP/1.1 417 No\r\nContent-Length: 0\r\n\r\n").await;
        let refused = read_until(&mut client, "\r\n\r\n").await;
        assert_eq!(refused, "HTTP/1.1 417 No\r\nContent-Length: 0\r\nConnection: close\r\n\r\n", "no 100 before it");
    })
    .await;
}

#[tokio::test]
async fn switched_protocols_carry_bytes_both_ways_and_close_each_half() {
    with_proxy(async |listener, proxy| {
        let upgrade = "GET /chat HTTP/1.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n";
        let tunnel = "CONNECT files.example:443 HTTP/1.1\r\nHost: files.example:443\r\n\r\n";
        for (request, response) in [
            (upgrade, "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n"),
            (tunnel, "HTTP/1.1 200 Connection established\r\nContent-Length: 0\r\n\r\n"),
        ] {
            let (mut client, mut application) = connect(&listener, proxy, request).await;
            assert_eq!(read_until(&mut application, "\r\n\r\n").await, request);
            write(&mut application, &format!("{response}first")).await;
            assert_eq!(
                read_until(&mut client, "first").await.replace("Content-Length: 0\r\n", ""),
                format!("{response}first").replace("Content-Length: 0\r\n", "")
            );
            write(&mut client, "second").await;
            client.shutdown().await.unwrap();
            assert_eq!(read_all(&mut application).await, "second");
            write(&mut application, "third").await;
            drop(application);
            assert_eq!(read_all(&mut client).await, "third");
        }
    })
    .await;
}

#[tokio::test]
async fn a_refused_upgrade_is_an_ordinary_response() {
    with_proxy(async |listener, proxy| {
        let head = "POST / HTTP/1.1\r\nUpgrade: SPDY/3.1\r\nContent-Length: 3\r\nConnection: Upgrade\r\n\r\na=1";
        let (mut client, mut application) = connect(&listener, proxy, head).await;
        for _ in 0..2 {
            read_until(&mut application, "a=1").await;
            write(&mut application, OK).await;
            assert_eq!(read_until(&mut client, "ok").await, OK);
            write(&mut client, head).await;
        }
        read_until(&mut application, "a=1").await;
    })
    .await;
}

#[tokio::test]
async fn a_half_closed_client_gets_its_response_and_the_application_learns_of_the_close() {
    with_proxy(async |listener, proxy| {
        let (mut client, mut application) = connect(&listener, proxy, "GET / HTTP/1.1\r\n\r\n").await;
        read_until(&mut application, "\r\n\r\n").await;
        client.shutdown().await.unwrap();
        assert_eq!(read_all(&mut application).await, "");
        write(&mut application, OK).await;
        assert!(read_all(&mut client).await.ends_with("ok"));

        let (client, mut application) = connect(&listener, proxy, "GET / HTTP/1.1\r\n\r\n").await;
        read_until(&mut application, "\r\n\r\n").await;
        drop(client);
        assert_eq!(read_all(&mut application).await, "", "a client that leaves is noticed too");
    })
    .await;
}

#[tokio::test]
async fn pipelined_requests_are_answered_in_order() {
    with_proxy(async |listener, proxy| {
        let requests = "GET /1 HTTP/1.1\r\n\r\nHEAD /2 HTTP/1.1\r\n\r\nGET /3 HTTP/1.1\r\n\r\n";
        let (mut client, mut application) = connect(&listener, proxy, requests).await;
        for number in 1..=3 {
            assert!(read_until(&mut application, "\r\n\r\n").await.contains(&format!("/{number} ")));
            let body = if number == 2 { "" } else { "ok" };
            write(&mut application, &format!("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{body}")).await;
        }
        let head = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n";
        assert_eq!(read_until(&mut client, &format!("{head}ok{head}{head}ok")).await.len(), 3 * head.len() + 4);
    })
    .await;
}

#[tokio::test]
async fn a_request_that_meets_the_close_of_an_idle_connection_can_be_sent_again() {
    with_proxy(async |listener, proxy| {
        let (mut client, mut application) = connect(&listener, proxy, "GET / HTTP/1.1\r\n\r\n").await;
        read_until(&mut application, "\r\n\r\n").await;
        write(&mut application, OK).await;
        read_until(&mut client, "ok").await;
        // The application has decided to close, and does not read what arrives meanwhile.
        write(&mut client, "POST / HTTP/1.1\r\nContent-Length: 3\r\n\r\na=1").await;
        application.peek(&mut [0]).await.unwrap();
        drop(application);
        read_until(&mut client, "\r\n\r\nNever: ").await;
        // From now on, such a request has a new connection.
        for _ in 0..2 {
            write(&mut client, "POST / HTTP/1.1\r\n\r\n").await;
            let mut application = listener.accept().await.unwrap().0;
            read_until(&mut application, "\r\n\r\n").await;
            write(&mut application, OK).await;
            read_until(&mut client, "ok").await;
        }
    })
    .await;
    with_proxy(async |listener, proxy| {
        let (mut client, mut application) = connect(&listener, proxy, "POST / HTTP/1.1\r\n\r\n").await;
        read_until(&mut application, "\r\n\r\n").await;
        write(&mut application, OK).await;
        read_until(&mut client, "ok").await;
        write(&mut client, "POST / HTTP/1.1\r\n\r\n").await;
        read_until(&mut application, "\r\n\r\n").await;
        drop(application);
        read_until(&mut client, "\r\n\r\nPossible: ").await;
    })
    .await;
}

#[tokio::test]
async fn a_client_that_speaks_another_protocol_gets_no_response() {
    with_proxy(async |_listener, proxy| {
        for bytes in ["INVALID CONNECTION PREFACE\r\n\r\n", &"\u{1}\u{2}".repeat(100_000)] {
            let mut client = TcpStream::connect(proxy).await.unwrap();
            write(&mut client, bytes).await;
            client.shutdown().await.unwrap();
            assert_eq!(read_all(&mut client).await, "");
        }
    })
    .await;
}

#[tokio::test]
async fn invalid_and_too_large_heads_are_refused_with_the_reason() {
    with_proxy(async |_listener, proxy| {
        let many = "A: b\r\n".repeat(401);
        let large = format!("A: {}\r\n", "b".repeat(100_000));
        for (head, status, reason) in [
            ("GET /a b HTTP/1.1\r\n\r\n", "400", "its head is invalid"),
            ("GET / HTTP/1.1\r\nContent-Length: -1\r\n\r\n", "400", "its Content-Length is not a number"),
            ("GET / HTTP/1.1\r\nA b: c\r\n\r\n", "400", "it has an invalid field name"),
            (&format!("GET / HTTP/1.1\r\n{many}\r\n"), "431", "too many lines; the limit is 96 KiB in 400 lines"),
            (&format!("GET / HTTP/1.1\r\n{large}\r\n"), "431", "the limit is 96 KiB in 400 lines"),
        ] {
            let mut client = TcpStream::connect(proxy).await.unwrap();
            write(&mut client, head).await;
            let response = read_all(&mut client).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(reason), "{response}");
        }
    })
    .await;
}
