//! Appends from async tasks: the calls, their order, and what a dropped future means.
//!
//! The futures of this crate need no particular runtime, and none blocks its thread. The ring
//! thread writes the batches and wakes the tasks. Opening, closing and reading do block: call those
//! before the runtime starts, or in `spawn_blocking`.
//!
//! ```
//! use ringwal::Log;
//!
//! async fn order(log: Log, number: u32) -> ringwal::Result<()> {
//!     // Waits for room in the queue, and then for the disk.
//!     log.append_async(format!("order {number} received")).await?;
//!
//!     // The same in two steps. Between them the record has its number and is not durable yet.
//!     let permit = log.reserve(64).await?;
//!     let commit = permit.submit(format!("order {number} accepted"))?;
//!     commit.await?;
//!     Ok(())
//! }
//!
//! let dir = tempfile::tempdir()?;
//! let log = Log::open(dir.path().join("log"))?;
//! let runtime = tokio::runtime::Runtime::new()?;
//! let tasks: Vec<_> = (0..100).map(|number| runtime.spawn(order(log.clone(), number))).collect();
//! for task in tasks {
//!     runtime.block_on(task)??;
//! }
//! assert_eq!(log.durable_seq().get(), 200);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! | call | if the queue is full | returns |
//! |---|---|---|
//! | [`append_async`](crate::Log::append_async) | the task waits | when the record is durable |
//! | [`reserve`](crate::Log::reserve) | the task waits | a [`Permit`](crate::Permit) |
//! | [`try_submit`](crate::Log::try_submit) | an error | a [`Commit`](crate::Commit) to await |
//! | [`submit`](crate::Log::submit) | the thread blocks: not for tasks | a `Commit` |
//!
//! A permit's `submit` blocks in one case: while another thread is in `rotate`, `truncate_after` or
//! `restart_at`, for about two flushes. A program that calls those beside its tasks should use
//! `append_async`.
//!
//! Records become durable in the order of their numbers. So a task with many synced records
//! outstanding only has to await the newest commit.
//!
//! # Cancellation
//!
//! A future that is dropped while it waits for room appends nothing, and a dropped permit gives its
//! room back. A record that has its number stays in the log, whether or not anybody awaits it. So
//! after a timeout around `append_async` the record may be there or not. If you have to know, put
//! the timeout around `reserve`.
//!
//! # The other logs
//!
//! [`WalHandle::append_async`](crate::wal::WalHandle::append_async),
//! [`DataWal::put_async`](crate::kv::DataWal::put_async) and
//! [`Stream::append_async`](crate::streams::Stream::append_async) follow the same rules. Of these,
//! only the event log has permits. The other two compact, for which they need room of their own.
//! A task gets their tickets from [`DataWal::submit_async`](crate::kv::DataWal::submit_async) and
//! [`Streams::submit_async`](crate::streams::Streams::submit_async); after a timeout around these,
//! nothing was written. `examples/tasks.rs` uses a log, an event log and a store on one thread.
