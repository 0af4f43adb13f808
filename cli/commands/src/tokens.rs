//! `isthmus token list` and `token revoke`.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use isthmus_base::membership::Token;
use isthmus_client::{admin, federation};
use isthmus_output::{
    OutputArgs, stdout,
    table::{self, Column, field},
    time_format::format_time,
};
use serde_json::Value;

use crate::failover::current_user;

const COLUMNS: [Column; 6] = [
    ("ID", |row| field(row, "id")),
    ("CLUSTER", |row| field(row, "cluster")),
    ("ISSUER", |row| field(row, "issuer")),
    ("STATE", |row| field(row, "state")),
    ("EXPIRES", |row| {
        format_time(row.get("expires_ms").and_then(Value::as_u64).unwrap_or(u64::MAX)).replace(".000", "")
    }),
    ("REVOKED BY", |row| field(row, "revoked_by")),
];

/// Runs `isthmus token list`.
pub async fn list(member: SocketAddr, output: OutputArgs) -> Result<()> {
    let tokens = admin::get_json(member, "/tokens").await;
    let tokens = tokens.with_context(|| format!("the member at {member} did not list the tokens"))?;
    table::print(&tokens, output, &COLUMNS)
}

/// Runs `isthmus token revoke`. Of a whole token only the id is sent.
pub async fn revoke(member: SocketAddr, token: String) -> Result<()> {
    let token = if token == "-" { std::io::read_to_string(std::io::stdin())? } else { token };
    let id = Token::parse(&token).map_or_else(|_| token.trim().to_ascii_lowercase(), |token| token.id);
    federation::revoke_token(member, &id, &current_user()).await?;
    stdout::write_line(format_args!("token {id} is revoked"));
    Ok(())
}
