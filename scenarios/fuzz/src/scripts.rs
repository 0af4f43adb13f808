//! Control checks the script of any tenant without running it, and names only lines that the script has.

use isthmus_lua::check;

use crate::target::Target;

const SEEDS: [&str; 2] = [
    "function envoy_on_request(handle) -- io.open\n  handle:httpCall('a\\'', {[ [==[b]]]==] ] = 1}, os.getenv(\"c\"))\nend",
    "--[[ a\n]] local json = require 'cjson'; goto done; json = 1LL .. ...; ::done::",
];

pub(crate) fn target() -> Target {
    Target::new(SEEDS.map(Vec::from).into(), |input| {
        let Ok(source) = str::from_utf8(input) else { return false };
        let lines = 1 + source.matches(['\n', '\r']).count();
        let syntax = check::syntax(source).err();
        for fault in syntax.iter().cloned().chain(check::unavailable(source)).chain(check::warnings(source)) {
            assert!(
                fault.line.is_none_or(|line| line <= lines) && !fault.reason.contains(char::is_control),
                "{fault:?}"
            );
        }
        assert!(check::called_clusters(source).len() <= check::strings(source).count());
        syntax.is_none()
    })
}
