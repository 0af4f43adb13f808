//! Targets and hosts, also those that clients should have written in another way.

use crate::shapes::shape::{Shape, message, ok};

pub fn rows() -> Vec<Shape> {
    let long = format!("/{}", "p".repeat(8_000));
    let targets: [&[u8]; 34] = [
        b"/",
        b"/a%2Fb/%7euser/%E2%82%AC?x=R%26D&y=a+b",
        b"//double//slash/",
        b"//app/path",
        b"/a/../b/./c",
        b"/../../up",
        b"/q?",
        b"/?",
        b"/?a=1?b=2",
        b"/it's;v=1,2!(3)*@:$",
        b"/find?q=\"a\"",
        b"/\"quoted\"",
        b"/find?q=<b>",
        b"/<tag>",
        b"/{id}?filter={\"id\":[1|2]}",
        b"/a|b",
        b"/a\\b",
        b"/a^b",
        b"/a`b",
        b"/[1]?a[]=2",
        "/caf\u{e9}?n=\u{e9}".as_bytes(),
        b"/caf\xe9",
        b"/?n=caf\xe9",
        b"/a#fragment",
        b"/?q=a#fragment",
        b"/%",
        b"/%zz?%",
        b"/a:80",
        b"/http://app/x",
        b"/?u=http://other/x?y#z",
        b"/a;b=c",
        b"/ends/%20",
        b"/~a-b_c.d",
        long.as_bytes(),
    ];
    let mut rows: Vec<_> = targets
        .into_iter()
        .map(|target| {
            let start = [b"GET ", target, b" HTTP/1.1"].concat();
            let shown = target[..target.len().min(40)].escape_ascii().to_string();
            Shape::new(format!("target {shown}"), message(start, &["Host: app"], ""), ok())
        })
        .collect();
    for (name, target, host) in [
        ("absolute form", "http://app/x?y", "app"),
        ("absolute form with a port", "http://app:9080/x", "app:9080"),
        ("absolute form without path", "http://app", "app"),
        ("absolute form of another host", "http://shop.example/x", "app"),
        ("absolute form of https", "https://app/x", "app"),
    ] {
        rows.push(Shape::new(name, message(format!("GET {target} HTTP/1.1"), &[format!("Host: {host}")], ""), ok()));
    }
    for host in [
        "Host: SHOP.Example.com",
        "Host: app:8080",
        "Host: app:",
        "Host: my_shop.example",
        "Host: [::1]:80",
        "Host: [2001:db8::1]",
        "Host: 203.0.113.9",
        "Host:",
        "HOST: app",
        "host:app",
        "Host: app.",
        "Host: details.bookinfo.svc.clusterset.local",
        "Host: reviews.bookinfo:9080",
        "Host: b\u{fc}cher.example",
    ] {
        rows.push(Shape::new(format!("\"{host}\""), message("GET /x HTTP/1.1", &[host, "X-A: b"], ""), ok()));
    }
    rows.push(Shape::new("Host behind others", message("GET /x HTTP/1.1", &["A: b", "Host: app"], ""), ok()));
    rows
}
