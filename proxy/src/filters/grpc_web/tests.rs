//! The heads and bodies of translated calls.

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_http::{Exchange, Method, StatusCode, Target};

use super::*;
use crate::protocol::body::scripted::{arrived, fed, in_frames};

const MESSAGE: &[u8] = b"\0\0\0\0\x02hi";
const STATUS: &[u8] = b"\x80\0\0\0\x0fgrpc-status:0\r\n";

fn headers(fields: &[(&str, &str)]) -> Headers {
    let mut headers = Headers::new();
    fields.iter().for_each(|(name, value)| headers.append(name, value.as_bytes()));
    headers
}

fn call(fields: &[(&str, &str)], body: Body) -> Request {
    let head = RequestHead {
        method: Method::POST,
        target: Target::new(b"http://shop/shop.Cart/Add"),
        version: Version::Http11,
        scheme: None,
        headers: headers(fields),
        is_upgrade: false,
    };
    Request { head: Rc::new(head), body, exchange: Exchange::default() }
}

fn answer(fields: &[(&str, &str)], response: Response) -> Response {
    Translation::of_request(&mut call(fields, Body::empty())).unwrap().finish(response)
}

fn of_grpc(body: Body) -> Response {
    Response { headers: headers(&[("content-type", GRPC)]), body, ..Response::new(StatusCode::OK) }
}

#[test]
fn the_content_types_of_both_directions_keep_the_format_of_the_messages() {
    for (sent, accepted, forwarded, returned) in [
        ("application/grpc-web", "*/*", GRPC, "application/grpc-web+proto"),
        ("Application/gRPC-Web+proto; charset=utf-8", "", GRPC, "application/grpc-web+proto"),
        ("application/grpc-web+json", "", "application/grpc+json", "application/grpc-web+json"),
        (TEXT, TEXT, GRPC, "application/grpc-web-text+proto"),
        (BINARY, "text/html, application/grpc-web-text+proto", GRPC, "application/grpc-web-text+proto"),
        (TEXT, "", GRPC, "application/grpc-web+proto"),
    ] {
        let fields = [("Content-Type", sent), ("Accept", accepted), ("Content-Length", "0")];
        let mut request = call(&fields, Body::empty());
        let translation = Translation::of_request(&mut request).unwrap();
        let head = &request.head;
        let seen = ["content-type", "te", "host", "content-length"].map(|name| head.headers.text_of(name));
        assert_eq!(seen, [forwarded, "trailers", "shop", ""]);
        assert!(head.version == Version::Http2 && head.target.as_bytes() == b"/shop.Cart/Add");
        let response = translation.finish(of_grpc(Body::empty()));
        assert!(response.headers.text_of("content-type") == returned && response.body.is_ended(), "{sent}");
    }
}

#[test]
fn other_requests_and_responses_stay_as_they_are() {
    for content_type in ["", GRPC, "application/grpc-website", "application/json"] {
        assert!(Translation::of_request(&mut call(&[("content-type", content_type)], Body::empty())).is_none());
    }
    let page = Response { body: in_frames(b"not found", 9), ..Response::new(StatusCode::NOT_FOUND) };
    assert_eq!(arrived(&mut answer(&[("content-type", TEXT), ("accept", TEXT)], page).body).unwrap(), b"not found");
}

#[test]
fn a_request_in_text_is_decoded_however_it_is_padded_and_split() {
    let parts: [&[u8]; 4] = [MESSAGE, b"\0\0\0", b"\0\x03", b"abc"];
    let text = parts.map(|part| STANDARD.encode(part)).concat();
    for size in 1..=text.len() {
        let mut request = call(&[("content-type", TEXT)], in_frames(text.as_bytes(), size));
        Translation::of_request(&mut request).unwrap();
        assert_eq!(arrived(&mut request.body).unwrap(), parts.concat(), "in pieces of {size}");
    }
}

#[test]
fn a_request_that_is_no_base64_fails() {
    for text in ["AAAAAAJoaQ", "AAAA*AAA", "AA=A", "===="] {
        let mut request = call(&[("content-type", TEXT)], in_frames(text.as_bytes(), 3));
        let translation = Translation::of_request(&mut request).unwrap();
        assert!(arrived(&mut request.body).is_err() && translation.is_invalid.get(), "{text}");
    }
}

#[test]
fn each_message_of_a_response_passes_at_once_and_the_trailers_are_the_last_one() {
    for accepted in [BINARY, TEXT] {
        let encoded =
            |bytes: &[u8]| if accepted == TEXT { STANDARD.encode(bytes).into_bytes() } else { bytes.to_vec() };
        let (feed, body) = fed();
        let mut body = answer(&[("content-type", accepted), ("accept", accepted)], of_grpc(body)).body;
        for size in 1..=MESSAGE.len() {
            MESSAGE.chunks(size).for_each(|data| feed.data(data));
            assert_eq!(arrived(&mut body).unwrap(), encoded(MESSAGE), "{accepted} in pieces of {size}");
        }
        feed.trailer("Grpc-Status", "0");
        assert_eq!(arrived(&mut body).unwrap(), encoded(STATUS));
        assert!(body.is_ended());
    }
}
