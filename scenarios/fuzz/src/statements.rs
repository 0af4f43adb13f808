//! An extension changes nothing that earlier releases read of a statement, and what is read from it can be published again.
//!
//! The input is a content, a zero byte and an extension.

use isthmus_mesh::statement::Content;

use crate::target::Target;

const EXPORT: &str = r#"{"kind":"export","service":"shop/db","ports":[{"name":"sql","port":5432}],"consumers":"all"}"#;
const DETAILS: &str = concat!(
    r#"{"version":1,"export":{"createdMs":7,"properties":{"headless":true,"ipFamilies":["IPv6"],"labels":{"a":"b"},"#,
    r#""affinitySeconds":9,"ports":[{"name":"dns","port":53,"protocol":"UDP","targetPort":1053}]}}}"#
);
const SUMMARY: &str = concat!(
    r#"{"kind":"summary","service":"shop/db","zone":"a","group":"g","labels":{},"identities":[],"#,
    r#""count":{"ready":1,"draining":0,"unready":0,"unknown":0},"weight":1}"#
);
const PODS: &str = r#"{"version":1,"pods":[{"id":"db-0.shop","hostname":"db-0","addresses":["10.0.0.1","fd00::"]}]}"#;

pub(crate) fn target() -> Target {
    let seeds = [
        (EXPORT, ""),
        (EXPORT, DETAILS),
        (EXPORT, r#"{"version":2,"export":"changed"}"#),
        (SUMMARY, PODS),
        (r#"{"kind":"gone","key":"export/shop/db"}"#, PODS),
    ];
    let seeds = seeds.map(|(content, extension)| format!("{content}\0{extension}").into_bytes());
    Target::new(seeds.into(), |input| {
        let mut parts = input.splitn(2, |byte| *byte == 0);
        let Ok(base) = Content::decode(parts.next().unwrap()) else { return false };
        let mut extended = base.clone();
        if extended.extend(parts.next().unwrap_or_default()).is_err() {
            assert_eq!(extended, base);
            return false;
        }
        let encoded = extended.encode().unwrap();
        assert_eq!(encoded.content, base.encode().unwrap().content);
        let mut again = base;
        again.extend(&encoded.extension).unwrap();
        assert_eq!(again, extended);
        true
    })
}
