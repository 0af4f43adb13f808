//! LZ77 with a preset dictionary, for JSON of a few hundred bytes. Deflate takes longer to set up than this takes for a
//! resource. The format never leaves the process, so it and the dictionary may change at any time.
//!
//! `lz4_flex` hashes the dictionary again in each call, so it needs twice the instructions to compress a resource, which a
//! client does in every update. These are the means of the demo's 15 services, endpoints and failover plans, of 437 bytes
//! each, with the same dictionary, as callgrind counts them at `opt-level = 3`:
//!
//! | | bytes | instructions to compress | to decompress |
//! | --- | --- | --- | --- |
//! | this file | 118 | 10,200 | 2,600 |
//! | `lz4_flex` 1.0.1 | 120 | 20,000 | 2,300 |
//!
//! A byte below 128 is followed by that many literal bytes. Any other one is the length of a copy, and is followed by its
//! distance in two bytes. A copy may reach into the key of the resource and into the dictionary.

use std::sync::LazyLock;

/// What most imports and resources have. Text that is missing here only costs memory.
const DICTIONARY: &[u8] = concat!(
    r#"{"properties":{"ipFamilies":["IPv4"],"ports":[{"name":"http","port":80,"protocol":"TCP"}]},"clusterset_ips":[""],"#,
    r#""proxy_ips":[],"clusters":{"":{"ports":[],"is_ready":true}},"pods":[],"conflicts":[]}"#,
    r#"","local":[{"id":"","address":"10.:15006","locality":{"region":"","zone":""},"labels":{"app":"","#,
    r#""app.kubernetes.io/name":"","pod-template-hash":"","version":"v1"},"identity":"spiffe:///ns//sa/","weight":1,"#,
    r#""state":"ready","targets":{"80":8080}}],"remote":{"":[{"zone":"","identities":["spiffe://"],"usable":1,"total":1,"#,
    r#""weight":1}]}}true,"exported":"all"{"kind":"endpoints","service":"","local":[],"remote":{}}"#,
    r#"{"kind":"failover","service":"","tiers":[{"name":"local cluster","share":1.0,"members":[{"cluster":"","weight":1.0,"#,
    r#""cap":null}]}],"when_nothing_healthy":null}"#,
    r#"{"kind":"service","name":"","global":false,"clusterset":false,"address_index":null,"set_address":null,"#,
    r#""addresses":[],"ports":[{"name":"http","port":80,"protocol":"http"}],"exported":null,"routes":[],"subsets":{},"#,
    r#""policy":{"connect_timeout":{"secs":10,"nanos":0},"outlier":{"consecutive_errors":5,"#,
    r#""base_ejection":{"secs":30,"nanos":0},"max_ejection_percent":50}}}"#,
)
.as_bytes();

/// The bit that marks a copy.
const COPY: u8 = 0x80;
/// The most bytes of a copy, and of a run of literals.
const MAX_LENGTH: usize = 127;
/// The fewest bytes of a copy. They are what is hashed.
const MIN_LENGTH: usize = 6;
const HASH_BITS: u32 = 11;

/// The last position of each hash.
#[derive(Clone)]
struct Positions([u32; 1 << HASH_BITS]);

static DICTIONARY_POSITIONS: LazyLock<Positions> = LazyLock::new(|| {
    let mut positions = Positions([0; _]);
    positions.extend(DICTIONARY, 0);
    positions
});

impl Positions {
    /// Records a position of a text. Returns the one before it with the same hash.
    fn replace(&mut self, text: &[u8], at: usize) -> Option<usize> {
        let [a, b, c, d, e, f] = *text.get(at..)?.first_chunk::<MIN_LENGTH>()?;
        let hash = u64::from_le_bytes([a, b, c, d, e, f, 0, 0]).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - HASH_BITS);
        Some(std::mem::replace(self.0.get_mut(hash as usize)?, u32::try_from(at).ok()?) as usize)
    }

    fn extend(&mut self, text: &[u8], from: usize) {
        for at in from..text.len() {
            self.replace(text, at);
        }
    }

    /// Returns the length and the distance of an earlier occurrence of the text at a position.
    fn find(&mut self, text: &[u8], at: usize) -> Option<(usize, u16)> {
        let earlier = self.replace(text, at)?;
        let distance = u16::try_from(at.checked_sub(earlier)?).ok()?;
        let pairs = text.get(earlier..at)?.iter().zip(text.get(at..)?);
        let length = pairs.take(MAX_LENGTH).take_while(|(one, other)| one == other).count();
        (length >= MIN_LENGTH).then_some((length, distance))
    }
}

/// Compresses JSON. `key` is a text that it is likely to repeat, and may be empty.
#[must_use]
pub fn compress(key: &[u8], json: &[u8]) -> Vec<u8> {
    let mut text = [DICTIONARY, key].concat();
    let mut positions = DICTIONARY_POSITIONS.clone();
    positions.extend(&text, DICTIONARY.len());
    let mut at = text.len();
    let mut written = text.len();
    let mut output = Vec::with_capacity(json.len());
    text.extend(json);
    while at < text.len() {
        let Some((length, distance)) = positions.find(&text, at) else {
            at += 1;
            continue;
        };
        write_literals(&mut output, text.get(written..at).unwrap_or_default());
        output.push(COPY | length as u8);
        output.extend(distance.to_le_bytes());
        at += length;
        written = at;
    }
    write_literals(&mut output, text.get(written..).unwrap_or_default());
    output
}

fn write_literals(output: &mut Vec<u8>, literals: &[u8]) {
    for run in literals.chunks(MAX_LENGTH) {
        output.push(run.len() as u8);
        output.extend(run);
    }
}

/// Returns `None` for bytes that [`compress`] did not write with this key.
#[must_use]
pub fn decompress(key: &[u8], mut compressed: &[u8]) -> Option<Vec<u8>> {
    let mut text = [DICTIONARY, key].concat();
    let start = text.len();
    while let Some(token) = compressed.split_off_first() {
        let length = usize::from(token & !COPY);
        if token & COPY == 0 {
            text.extend(compressed.split_off(..length)?);
        } else {
            let distance = usize::from(u16::from_le_bytes(*compressed.split_off(..2)?.first_chunk()?));
            let from = text.len().checked_sub(distance).filter(|_| length <= distance)?;
            text.extend_from_within(from..from + length);
        }
    }
    Some(text.split_off(start))
}
