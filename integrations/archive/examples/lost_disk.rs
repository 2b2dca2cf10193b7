//! Archives a log to a local directory, deletes the log, and restores it.

use std::error::Error;
use std::sync::Arc;

use ringwal::Log;
use ringwal_archive::Archive;
use ringwal_archive::object_store::local::LocalFileSystem;

const ORDERS: u64 = 10_000;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let scratch = tempfile::tempdir()?;
    let dir = scratch.path().join("log");
    let store = LocalFileSystem::new_with_prefix(scratch.path())?.with_fsync(true);
    let archive = Archive::new(Arc::new(store), "archive");

    let log = Log::open(&dir)?;
    let archiver = archive.archiver(log.consumers()).start().await?;
    for order in 1..=ORDERS {
        let _commit = log.submit(format!("order {order} paid"))?;
    }
    let last = log.flush_async().await?;
    archiver.wait_archived(last).await?;
    println!("archived {last} records to file://{}", scratch.path().join("archive").display());

    drop((archiver, log));
    std::fs::remove_dir_all(&dir)?;
    println!("deleted {}", dir.display());

    archive.restore().plan().await?.run(&dir, |_, _| {}).await?;
    let mut restored = 0;
    for record in Log::open(&dir)?.reader()? {
        restored += 1;
        assert_eq!(record?.data(), format!("order {restored} paid").as_bytes());
    }
    assert_eq!(restored, ORDERS);
    println!("restored {restored} records, all equal to the originals");
    Ok(())
}

#[test]
fn the_deleted_log_comes_back() {
    main().unwrap();
}
