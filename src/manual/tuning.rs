//! How to make a log fast, when a batch goes to the disk, and what the metrics say.
//!
//! The numbers of one machine are in `docs/measurements.md` of the repository, with the command
//! that produced each. This chapter has what holds everywhere.
//!
//! # In short
//!
//! A disk takes about as long for one small durable write as for a batch of a thousand. So the rate
//! of a log is the number of records that share a flush. There are few things to do, in this order:
//!
//! 1. **Keep more records outstanding.** Append from more threads; or keep a window of tickets from
//!    one thread ([`submit`](crate::Log::submit)), which needs far fewer wake-ups; from tasks
//!    ([`append_async`](crate::Log::append_async)); or
//!    put records that belong together into a [`Batch`](crate::Batch).
//! 2. **Ask for no more than you need.** A record that only has to survive the process can be
//!    appended with [`Durability::Written`](crate::Durability::Written), beside others that are
//!    synced.
//! 3. **Look at the disk.** `ringwal probe DIR` says in 20 seconds what it is good for, and which
//!    settings suit it. `ringwal bench DIR` shows the log beside the raw limits of the file
//!    system that `DIR` is on. No log is faster than its disk flushes.
//! 4. Only then look at the options. Their defaults are meant to need no change.
//!
//! # When a batch goes, and which thread writes it
//!
//! An appender computes its checksum, holds a lock for the time of a copy, and leaves its record in
//! the *open batch*. The engine allocates memory for a batch, never for a record.
//!
//! One rule says when the batch goes: **it waits for appenders that are on their way, while that
//! costs less than the flush that it saves.**
//!
//! - Appenders that are back within about a flush go together. The batch is *held* until it has as
//!   many appends as were outstanding, 20 ms at most.
//! - If they do not come in time, the next batches are not held: one, three, seven, up to 63 of
//!   them. Then two halves take turns, and one is on the disk while the other comes back. This is
//!   also what happens with threads that do other work in between.
//! - Tasks that were woken and have not run yet are on their way, too. While their executor is more
//!   than a batch behind, the next batch waits for 384 appends, or for a quarter of those tasks if
//!   that is more; 1 ms at most.
//! - Otherwise a *large* batch is not held, since its bytes take the time. Large is 64 KiB. With
//!   `gather` it is 256 KB for each millisecond that a flush takes, if that is more.
//!
//! Which thread writes it depends on who appends:
//!
//! - **Threads that wait**: one of them, the *leader*, writes and syncs the batch. It calls the
//!   leader of the next batch, and then wakes the others. So a single appender makes two system
//!   calls, as a raw write and flush do, and hands nothing over.
//! - **A crowd** of 48 or more: to put threads to sleep and to wake them would take most of the
//!   processors' time. So an appender that follows *gives way* first: up to four times it gives the
//!   processor to the others and looks again. Most often its record is durable by then, and no
//!   batch is held for it. Beside busy programs or on a slow disk it may be better to sleep, so the
//!   log measures both and keeps the faster way.
//! - **Tickets and tasks** have no thread that could write: the ring thread does. It also writes
//!   large batches, unless one thread appends alone. On io_uring it starts a batch that is due
//!   before it wakes them. With nothing to write, it spins for up to 80 us before it sleeps.
//!
//! # Where the blocks of a segment come from
//!
//! The room of a segment is reserved before its first batch, which takes the file system no time.
//! But the first write to a reserved block changes metadata, and the sync of that batch has to
//! write it: for one small record, that doubles the time. So a small batch that comes to such
//! blocks writes zeros behind itself, enough for the next 15 batches like it and up to 256 KiB in
//! all. Those only overwrite. A segment that was freed by truncation and recycled has its blocks
//! already.
//!
//! The first segment is short, and filled with zeros while the log opens, so the first append does
//! not wait for that. Each later segment may be four times as long as the one before, up to
//! `segment_bytes`: a small log takes little space. The next one is prepared while the active one
//! fills.
//!
//! # Which strategy
//!
//! A [`Strategy`](crate::Strategy) is how a batch becomes durable; [`backends`](super::backends)
//! describes the three. At open the log tries each of them up to eight times, for at most 50 ms
//! together. It takes `write-then-sync` unless another needs less than half of its time. The
//! reason: the others end on threads of the kernel, which compete for a processor, and an idle
//! moment at open does not show that.
//!
//! For the same reason any other choice is compared again while the log runs. Of every 256 batches,
//! eight go by `write-then-sync`. Once the chosen strategy is no longer clearly faster,
//! `write-then-sync` is taken until the log is opened again. `linked` is also left as soon as a
//! thread waits in an append that could commit a small batch itself (`inline`). A strategy that was
//! asked for never changes.
//!
//! `linked` takes one system call per batch, but always a hand-over to the ring thread and to a
//! kernel worker. On the virtual disk that was measured, that costs up to 16 threads about a
//! quarter of their rate, and threads on a busy machine about half. It is within a tenth of
//! `write-then-sync` for thousands of tasks and for 64 threads, and nowhere clearly ahead. Try it
//! on a drive that serves several flushes at once: it keeps `queue_depth` batches in flight.
//!
//! # The options
//!
//! These options of [`Builder`](crate::Builder) are options of the command, too. If `linked` is
//! asked for, no appender writes its batch itself. A segment costs a rename and two syncs.
//!
//! | option | default | touch it when |
//! |---|---|---|
//! | `durability` | `Synced` | the last moments before a power cut may be lost |
//! | `strategy` | measured | `ringwal bench --strategy` shows another to be better for you |
//! | `queue_depth` (`--depth`) | 2 | the drive flushes concurrently; not for `write-then-sync` |
//! | `gather` | on | tails matter more than flushes: off, no batch is held |
//! | `inline` | on | appending threads must never do I/O themselves |
//! | `batch_delay` | 0 | clients are few and sparse, and the disk is paid for by the flush |
//! | `batch_bytes`, `batch_records` | 1 MiB, 65,536 | one write must not hold up so many records |
//! | `queue_bytes` | 16 MiB | bursts are larger: at this bound, appends block |
//! | `segment_bytes` | 32 MiB | larger for many MiB/s; smaller to free space in small steps |
//! | `first_segment_bytes` | 256 KiB | the log must open sooner: it waits for fewer zeros |
//! | `spare_segments` | 1 | segments are full before the next one is prepared |
//! | `recycle_segments` | 2 | truncation frees more at once; recycled segments have their blocks |
//! | `preallocate` | by file system | bursts fit in the spares, and may have zeros before |
//! | `direct_io` | on | you want to compare with the page cache |
//!
//! # The metrics
//!
//! [`Log::backend`](crate::Log::backend) has the choice made at open, its measurements and the
//! reason. [`Log::metrics`](crate::Log::metrics) has the events since then:
//!
//! | metric | meaning |
//! |---|---|
//! | `batch_records.mean()` | records per flush; at best the number of waiting appenders |
//! | `commit_micros` | the disk; compare it with the floor of `ringwal bench` |
//! | `write_micros`, `sync_micros` | its two parts, where the strategy is write-then-sync |
//! | `queue_micros` | from a batch's first record to its submission; long if it waits for a slot |
//! | `wake_micros` | waking appenders; if near `commit_micros`, use fewer threads, or tickets |
//! | `inline_batches` of `batches` | batches that appenders wrote themselves |
//! | `padding_bytes` of `written_bytes` | padding to whole blocks; falls as batches grow |
//! | `spares_prepared`, `rotations` | their difference is the number of spares |
//! | `zero_bytes` | zeros behind batches, as a log grows; none once it recycles its segments |
//! | `spares_refused` | how often the disk had no room for a spare |
//! | `queued_bytes` | if near `queue_bytes`, appends block |
//! | `strategy` | if not `backend().strategy`, the choice made at open was given up |
//!
//! `ringwal bench` shows the same from outside. `x-floor` is the rate as a multiple of one raw
//! write and flush at a time; `x-ideal` as a multiple of one direct write of all outstanding
//! records and a flush. A run measures everything in turns, because the speed of a disk varies.
//! `--hogs N` adds busy processors. `bench` takes the engine's options too, and
//! `scripts/compare-variants.sh` runs the most different variants beside each other.
//!
//! # What to expect
//!
//! - A single appender reaches the floor: it does what a raw write and flush do.
//! - With many blocking threads, most of the processor time is the kernel's, which switches between
//!   them at least once per append. The faster the disk flushes, the more that counts. Tickets do
//!   not have that price: one thread with a window of tickets appends at a multiple of
//!   the rate, for a small part of the processor time.
//! - With large records the time goes into the disk.
//! - On a busy machine, appends wait for a processor. Fewer threads with tickets wait less.
//! - No fixed delay before a flush is good for every load; `batch_delay` is for the rare one. The
//!   rule above comes close to the best fixed delay of nearly every load that was compared.
//!
//! # The cost of an old log
//!
//! A log that is truncated from the front should cost the same after years as after a minute: the
//! time of an append, the memory of its process, the time to open for each live byte. To check that
//! on your disk:
//!
//! ```sh
//! ringwal bench DIR --mode age --size 1024 --strategy write-then-sync
//! ```
//!
//! The *age* of a log is everything that was appended to it, as a multiple of its live bytes. The
//! command appends up to each of `--ages` and truncates all the time, so that `--bytes` are live.
//! Then that log and a young one append and open in turns, each in a process of its own. `x-cpu`,
//! `x-rate` and `x-memory` are multiples of the young log's figures; so are `x-open` and
//! `x-recovery`, for each live record. The oldest log is cut to a half and a quarter and opened
//! again: `x-open-part` and `x-recovery-part` are the time for each live record as a multiple of
//! the quarter's. Growth shows as a multiple above 1 that rises with the age. At age 1 both logs
//! are the same, so that row shows the noise. Each opening compares every live record.
//!
//! With one strategy given, the logs do not differ by what each chose at open.
