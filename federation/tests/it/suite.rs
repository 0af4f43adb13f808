//! Runs openraft's own storage suite on the production storage: redb files and Tokio.

use isthmus_federation::raft::{TypeConfig, log::Log, state_machine::StateMachine};
use openraft::{
    StorageError,
    testing::log::{StoreBuilder, Suite},
};

struct TempStores;

impl StoreBuilder<TypeConfig, Log, StateMachine, tempfile::TempDir> for TempStores {
    async fn build(&self) -> Result<(tempfile::TempDir, Log, StateMachine), StorageError<TypeConfig>> {
        let folder = tempfile::tempdir().unwrap();
        let (news, _) = tokio::sync::mpsc::unbounded_channel();
        let log = Log::open(&folder.path().join("log.redb"), true).unwrap();
        let machine = StateMachine::open(&folder.path().join("state.redb"), vec![], news).unwrap();
        Ok((folder, log, machine))
    }
}

#[tokio::test]
async fn the_stores_pass_the_storage_suite_of_openraft() {
    Suite::test_all(TempStores).await.unwrap();
}
