//! Passes the imports of each compilation to the writers of ServiceImports, if they are complete and have changed.

use std::sync::Arc;

use isthmus_config::compile::Imports;
use tokio::sync::watch;

use crate::reconciler::compiler::Compiled;

/// Publishes the imports after each compilation. They are `None` while the remote clusters are unknown, because the
/// objects of their exports would be deleted.
pub(super) async fn follow(
    mut compiled: watch::Receiver<Option<Arc<Compiled>>>,
    sender: watch::Sender<Option<Imports>>,
) {
    loop {
        let latest = compiled.borrow_and_update().clone();
        let latest = latest.filter(|latest| !latest.partial).map(|latest| latest.imports.clone());
        sender.send_if_modified(|published| {
            let is_changed = match (&latest, &*published) {
                (Some(latest), Some(published)) => latest.slot_changes_since(published, Arc::ptr_eq).next().is_some(),
                _ => latest.is_some() != published.is_some(),
            };
            *published = latest;
            is_changed
        });
        if compiled.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn imports_are_published_once_remote_clusters_are_known_and_then_only_on_changes() {
        let compilation = |partial| Some(Arc::new(Compiled { partial, ..Compiled::default() }));
        let compile = watch::Sender::new(compilation(true));
        let sender = watch::Sender::new(None);
        let mut imports = sender.subscribe();
        let following = tokio::spawn(follow(compile.subscribe(), sender.clone()));
        tokio::task::yield_now().await;
        assert!(imports.borrow().is_none());
        compile.send_replace(compilation(false));
        imports.wait_for(Option::is_some).await.unwrap();
        compile.send_replace(compilation(false));
        drop(compile);
        following.await.unwrap();
        assert!(!imports.has_changed().unwrap());
    }
}
