//! A watcher gets every revision once and in order, or a snapshot and every later revision. In the end it has the
//! content of its member's store.
//!
//! Source: the watch API of `federation.proto`. Heartbeats and status are not counted as revisions.

use std::collections::BTreeMap;

use isthmus_wire::federation::watch_event::Event;

use crate::simulation::checker::{Invariant, TraceEvent};

/// The history and the last revision of each watcher.
#[derive(Default)]
pub struct WatchersSeeEveryRevision(BTreeMap<String, (String, u64)>);

impl Invariant for WatchersSeeEveryRevision {
    fn name(&self) -> &'static str {
        "watchers_see_every_revision"
    }

    fn check(&mut self, event: &TraceEvent<'_>) -> Result<(), String> {
        match event {
            TraceEvent::Watched { cluster, event } => {
                let now = (event.history.clone(), event.revision);
                let last = self.0.insert((*cluster).to_owned(), now);
                let counted = matches!(event.event, Some(Event::Statement(_) | Event::Member(_) | Event::Deleted(_)));
                match (&event.event, last) {
                    (Some(Event::Snapshot(_)), _) => Ok(()),
                    (_, Some((history, last)))
                        if history == event.history && last + u64::from(counted) == event.revision =>
                    {
                        Ok(())
                    }
                    (_, last) => {
                        Err(format!("the watcher at {cluster} saw revision {} after {last:?}", event.revision))
                    }
                }
            }
            TraceEvent::Finished { members, .. } => {
                match members.iter().find(|member| member.store != member.watched) {
                    Some(member) => Err(format!("the watcher at {} differs from the store", member.cluster)),
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}
