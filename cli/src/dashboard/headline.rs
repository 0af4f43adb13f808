//! The sentence at the top of the dashboard, which control writes.

use std::{net::SocketAddr, time::Duration};

use isthmus_client::admin;
use isthmus_dashboard::api::Situation;

use crate::{args::ControlSelector, target::MeshTarget};

/// A control plane that hangs delays the status by this time.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the situation as the first control plane that responds sees it. Those of earlier releases have none.
pub async fn find(target: &MeshTarget) -> Option<Situation> {
    for control in target.control_planes(&ControlSelector { at: None, control: None }).await.ok()? {
        if let Ok(Some(situation)) = tokio::time::timeout(TIMEOUT, of_control(control.admin_address)).await {
            return Some(situation);
        }
    }
    None
}

pub(super) async fn of_control(admin: SocketAddr) -> Option<Situation> {
    serde_json::from_value(admin::get_json(admin, "/api/v1/mesh").await.ok()?.get_mut("summary")?.take()).ok()
}

/// Returns headline and detail with an empty line after them, or nothing.
pub fn render(situation: Option<&Situation>) -> String {
    let Some(Situation { headline, detail, .. }) = situation else { return String::new() };
    format!("{}\n{}", printable(headline), printable(detail)).trim_end().to_owned() + "\n\n"
}

/// Removes control characters, because texts of other clusters must not command the terminal.
pub(super) fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}
