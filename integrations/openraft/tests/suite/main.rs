//! openraft's own suite for log stores: on a disk; on a simulated one, with the log opened anew after
//! each call; and with a power cut at each I/O.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use ringwal::BackendKind;
use ringwal::streams::Streams;
use ringwal_openraft::{GroupLog, RaftLogs};
use support::{Machine, TypeConfig};
use tempfile::TempDir;

mod groups;
mod leader_crash;
mod power_cuts;
mod reopened;
mod restart;
mod support;

type Group = GroupLog<TypeConfig>;

struct Builder;

impl StoreBuilder<TypeConfig, Group, Machine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, Group, Machine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        // io_uring has nothing to show in so small a log.
        let streams =
            Streams::builder(dir.path()).backend(BackendKind::Std).segment_bytes(64 << 10);
        let group = RaftLogs::new(streams.open().unwrap()).group(7).unwrap();
        Ok((dir, group, Machine::default()))
    }
}

#[tokio::test]
async fn a_group_passes_the_suite_of_openraft() {
    Suite::test_all(Builder).await.unwrap();
}
