//! The public surface of a component cannot grow by accident, and nothing in `internal` is offered.

use isthmus_interfaces::{Cause, Interface, unexplained_additions};

use crate::fixture::{A, causes, library, workspace};

fn control(source: &str) -> Interface {
    workspace(&[("libs/a/Cargo.toml", "name = \"isthmus-control\""), (A, source)]).unwrap()
}

fn found(old: &Interface, new: &Interface, reasons: &str) -> Vec<(String, Cause)> {
    let found = unexplained_additions(old, new, reasons).unwrap();
    found.into_iter().map(|found| (found.item, found.cause)).collect()
}

#[test]
fn a_new_item_of_a_component_needs_a_reason() {
    let old = control("#[non_exhaustive] pub struct S {}");
    let planted = [
        ("#[non_exhaustive] pub struct S {} pub fn f() {}", "isthmus_control::f()"),
        ("#[non_exhaustive] pub struct S {} impl S { pub fn f() {} }", "isthmus_control::S::f()"),
        ("#[non_exhaustive] pub struct S { pub x: u8 }", "isthmus_control::S::x"),
        ("#[non_exhaustive] pub struct S {} pub use S as T;", "isthmus_control::T"),
    ];
    for (source, path) in planted {
        let new = control(source);
        assert_eq!(found(&old, &new, ""), [(path.to_owned(), Cause::NewInComponent)]);
        assert_eq!(found(&old, &new, &format!("# A comment\n{path} Users start control with it.")), []);
    }
}

#[test]
fn a_library_may_grow_and_so_may_what_cannot_be_private() {
    assert_eq!(found(&library(""), &library("pub fn f() {}"), ""), []);
    let old = control("#[non_exhaustive] pub enum E { A }");
    let new = control("#[derive(Clone)] #[non_exhaustive] pub enum E { A, B { x: u8 } }");
    assert_eq!(found(&old, &new, ""), []);
}

#[test]
fn a_new_signature_with_a_type_of_a_changing_library_needs_a_reason() {
    let released = "pub struct S(u8); pub fn old(x: quinn::Connection) {}";
    let planted = [
        ("use kube::Client; pub fn f(x: Option<Client>) {}", "a::f()"),
        ("impl S { pub fn f() -> axum::Router {} }", "a::S::f()"),
        ("impl From<tonic::Status> for S {}", "a::S"),
        ("#[non_exhaustive] pub struct T { pub x: rustls::ClientConfig }", "a::T"),
    ];
    for (source, path) in planted {
        let new = library(&format!("{released} {source}"));
        assert_eq!(found(&library(released), &new, ""), [(path.to_owned(), Cause::LibraryType)]);
    }
}

#[test]
fn the_list_has_no_line_without_a_reason_or_without_an_item() {
    let unchanged = control("");
    let stale = found(&unchanged, &unchanged, "isthmus_control::f() It was removed again.");
    assert_eq!(stale, [("isthmus_control::f()".to_owned(), Cause::NeedlessReason)]);
    let error = unexplained_additions(&unchanged, &unchanged, "isthmus_control::f()").unwrap_err();
    assert!(error.to_string().contains("has no reason"), "{error}");
}

#[test]
fn internal_items_are_not_offered() {
    let internal = "pub struct T; pub fn f(x: kube::Client) {} #[doc(hidden)] impl super::S { pub fn g() {} }";
    let with_internal = control(&format!("pub struct S; #[doc(hidden)] pub mod internal {{ {internal} }}"));
    assert_eq!(with_internal, control("pub struct S;"));
}

#[test]
fn an_internal_item_that_the_documentation_shows_is_offered() {
    let old = control("pub struct S;");
    let method = control("pub struct S; mod internal { impl super::S { pub fn g() {} } }");
    assert_eq!(found(&old, &method, ""), [("isthmus_control::S::g()".to_owned(), Cause::NewInComponent)]);
    let module = control("pub struct S; pub mod internal {}");
    assert_eq!(found(&old, &module, ""), [("isthmus_control::internal".to_owned(), Cause::NewInComponent)]);
}

#[test]
fn a_released_item_stays_protected_when_it_is_hidden() {
    let old = library("pub fn f() {}");
    assert_eq!(causes(&old, &library("#[doc(hidden)] pub mod internal { pub fn f() {} }")), [Cause::Lost]);
    let moved = library("mod compat { pub fn f() {} } #[doc(hidden)] pub use compat::f;");
    assert_eq!(causes(&old, &moved), []);
    assert_eq!(causes(&moved, &library("")), [Cause::Lost]);
}
