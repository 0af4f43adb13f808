//! Creates keys, join tokens and requests, statements and commands for the simulation.

use isthmus_federation::{
    join,
    state::{Blob, Command, MembershipChange},
    token,
};
use isthmus_types::statement::{ClusterInfo, Content, ImportRules, StateCount, Summary, Version};
use isthmus_wire::{
    federation::{JoinRequest, MemberRecord, SignedStatement},
    signing::FederationKey,
};
use prost::Message;

/// The domain of every simulated mesh.
pub const MESH: &str = "mesh";
/// The start of an Ed25519 key in PKCS#8 (RFC 8410), before its 32 bytes.
const PKCS8: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// Returns a key that depends on `number` only, because equal seeds must give equal runs.
pub fn key(number: u64) -> FederationKey {
    let mut rng = fastrand::Rng::with_seed(number);
    let secret = std::iter::repeat_with(|| rng.u8(..)).take(32);
    let der: Vec<u8> = PKCS8.into_iter().chain(secret).collect();
    FederationKey::from_pkcs8(&der).expect("32 bytes are a key")
}

/// A join token before it is encoded.
#[derive(Clone, Debug)]
pub struct JoinToken {
    /// The random id.
    pub id: String,
    /// The cluster that may redeem it.
    pub cluster: String,
    /// The cluster that issued it.
    pub issuer: String,
    /// The secret that only the joiner gets.
    pub secret: Vec<u8>,
}

/// Returns the command that starts the mesh, and the join entry of the first member.
pub fn bootstrap(cluster: &str, key: &FederationKey) -> (Command, Blob) {
    let request =
        request(&JoinToken { id: String::new(), cluster: cluster.into(), issuer: cluster.into(), secret: vec![] }, key);
    let record = MemberRecord { operator: true, ..join::member_record(&request, cluster, 1) };
    let record = countersigned(record, key);
    (Command::Bootstrap { mesh: MESH.into(), record: record.clone() }, record)
}

/// Returns the command that issues a token.
pub fn token(join_token: &JoinToken, issuer: &FederationKey) -> Command {
    let id = join_token.id.clone();
    let cluster = join_token.cluster.clone();
    let change =
        MembershipChange::IssueToken { id, cluster, hash: token::hash_secret(&join_token.secret), expires: u64::MAX };
    change.sign(MESH, &join_token.issuer, issuer)
}

/// Returns the request of a joiner with this token and federation key.
pub fn request(join_token: &JoinToken, key: &FederationKey) -> JoinRequest {
    let mut request = JoinRequest {
        mesh: MESH.into(),
        cluster: join_token.cluster.clone(),
        token_id: join_token.id.clone(),
        secret: join_token.secret.clone(),
        federation_key: key.public(),
        trust_domain: format!("{}.{MESH}", join_token.cluster),
        ..JoinRequest::default()
    };
    key.sign_join_request(&mut request);
    request
}

/// Returns the command with which the issuer admits a joiner.
pub fn join(request: &JoinRequest, issuer: &str, key: &FederationKey, raft_id: u64) -> Command {
    let record = countersigned(join::member_record(request, issuer, raft_id), key);
    Command::Join { token: request.token_id.clone(), record }
}

fn countersigned(mut record: MemberRecord, key: &FederationKey) -> Blob {
    key.countersign_record(&mut record);
    Blob(record.encode_to_vec())
}

/// Returns the command that ejects a member.
pub fn eject(record: &MemberRecord, author: &str, key: &FederationKey) -> Command {
    let change = MembershipChange::Eject { cluster: record.cluster.clone(), key: Blob(record.federation_key.clone()) };
    change.sign(MESH, author, key)
}

/// Returns the command that makes a cluster the only operator.
pub fn operators(cluster: &str, author: &str, generation: u64, key: &FederationKey) -> Command {
    MembershipChange::SetOperators { clusters: vec![cluster.into()], generation }.sign(MESH, author, key)
}

/// Returns a statement of a cluster, signed with any key.
pub fn statement(cluster: &str, content: &Content, version: Version, key: &FederationKey) -> SignedStatement {
    let mut statement = SignedStatement {
        mesh: MESH.into(),
        cluster: cluster.into(),
        key: content.key(),
        epoch: version.epoch,
        number: version.number,
        content: serde_json::to_vec(content).expect("content is JSON"),
        ..SignedStatement::default()
    };
    key.sign(&mut statement);
    statement
}

/// Returns the command that writes statements to the log.
pub fn statements(statements: &[SignedStatement]) -> Command {
    let encode = |statement: &SignedStatement| Blob(statement.encode_to_vec());
    Command::Statements { statements: statements.iter().map(encode).collect() }
}

/// Returns the summary of a group with so many ready endpoints.
pub fn summary(group: &str, ready: u32) -> Content {
    Content::Summary(Summary {
        service: "shop/api".parse().expect("it is a valid name"),
        zone: "zone".into(),
        group: group.into(),
        labels: [].into(),
        identities: vec![],
        count: StateCount { ready, ..StateCount::default() },
        weight: ready,
        pods: vec![],
    })
}

/// Returns a change of the endpoints of one of two groups, or now and then the end of a group.
pub fn random_endpoints(rng: &mut fastrand::Rng) -> Content {
    let summary = summary(if rng.bool() { "a" } else { "b" }, rng.u32(1..100));
    if rng.u8(..10) == 0 { Content::Deleted { key: summary.key() } } else { summary }
}

/// Returns content under one of a few keys. `sequence` makes it different each time.
pub fn random_content(rng: &mut fastrand::Rng, sequence: u64) -> Content {
    match rng.u8(..8) {
        0..4 => Content::ClusterInfo(ClusterInfo { region: format!("r{sequence}"), ..ClusterInfo::default() }),
        4..7 => {
            let namespaces = [(format!("n{sequence}"), vec![])].into();
            Content::ImportRules(ImportRules { strict: sequence.is_multiple_of(2), namespaces })
        }
        _ => Content::Deleted { key: "import-rules".into() },
    }
}
