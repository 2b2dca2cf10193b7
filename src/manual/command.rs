//! The command `ringwal`: its exit codes, its streams, its JSON, and the limits of its process.
//!
//! The feature `cli` builds it. `ringwal help COMMAND` lists the options of a command; this chapter
//! has the rules for all commands, on which scripts can rely.
//!
//! # Exit codes
//!
//! ```text
//! Exit codes, the same for every command:
//!   0  Done. This includes: a torn tail, which is a write that nothing shows to be acknowledged;
//!      append or soak ended early by a signal; standard output or error closed by its reader.
//!   1  Failed. Damaged log; failing or full disk; refused backend; log in use; input that cannot
//!      be read or does not have the stated framing; standard output or error fails; the reader of
//!      acknowledgements is gone; soak found a broken invariant; a signal ended probe or bench;
//!      records are lost in a salvage, also if it made the new log.
//!   2  The request is wrong, and nothing was changed. Unknown option or value out of range; not a
//!      log, a missing shard, a log of a newer version or, for append, of a kind other than raw; a
//!      path that does not exist or cannot be read; a new directory that is not empty.
//! ```
//!
//! `append` appends to raw logs only: one of its records would make an event log or a key-value log
//! useless. Commands that read accept every kind, and `dump` prints events, pairs or streams unless
//! `--format` or `--framing` is given. `truncate` and `checkpoint --set` refuse a log whose program
//! alone knows what it still needs.
//!
//! Every command that opens or reads a log reports its damage, whatever else it was asked for. Only
//! `stat`, `inspect --seq` and `tail --from` read just the part that they show. `dump` prints the
//! records before the damage, names it on standard error and exits 1, also with `--limit` and
//! `--from`. So `ringwal dump LOG > copy && rm -r LOG` removes nothing that the copy lacks. With
//! `--recovery tolerate-tail`, `append` and `recover` cut the damage off, report it, and exit 0.
//! Each later `append`, `dump`, `recover`, `verify` and `backup` of that log reports the loss
//! again, until `ringwal recover --acknowledge-loss LOG`.
//!
//! # Streams
//!
//! Standard output carries data, standard error carries messages for people. Either may be a
//! terminal, a file, a pipe or a device.
//!
//! - *A closed pipe* (`ringwal dump LOG | head`): the rest is dropped, and the exit code is as if
//!   it had been printed. Acknowledgements are the exception: `append --acks` stops, makes the
//!   appended records durable, and exits 1.
//! - *A non-blocking stream* (`O_NONBLOCK`, as other programs leave it behind): the command waits
//!   until it is ready. The same holds for standard input.
//! - *A failing stream*, as on a full disk: exit code 1, and a message if it can be printed
//!   anywhere. `soak` first runs to its end, and `bench --json` writes its file.
//!
//! # Moving from the crate datawal
//!
//! `ringwal import --from datawal DIR NEWDIR` copies the records of a directory of `.dwal` files,
//! as the crate datawal 0.1 writes it, to a new log: every valid record, in order. Rotations are
//! not kept. NEWDIR appears under its name once all of it is durable. DIR is not changed, and its
//! lock is held during the import. NEWDIR opens with `ringwal::datawal`, and also with
//! [`kv`](super::kv) if all of its records are puts and deletes of keys. The report goes to
//! standard error:
//!
//! ```text
//! imported 3 records of 2 files: 3 puts, 0 deletes, 0 raw
//! left behind: 33 bytes of old/00000002.dwal, from byte 30 on: a record ends early, ...
//! ```
//!
//! The rules are those of datawal. In the last file, a record that is cut short or does not match
//! its checksum ends the file, and the exit code is 0. Any other damage is refused, as datawal
//! refuses to open such a directory: exit code 1, with the file and the byte, and no NEWDIR. With
//! `--up-to-damage`, the records before the damage are imported. The report lists everything left
//! behind, file by file, with the number of complete records in it. A crash leaves no complete
//! records behind, unless datawal appended after a torn tail. datawal does not show those either,
//! so look at them before you remove the old directory.
//!
//! # Numbers in JSON
//!
//! Every command writes numbers so that every reader recovers the exact value, even `jq` and
//! JavaScript, in which every number is a 64-bit float:
//!
//! | value | written as | example |
//! |---|---|---|
//! | an integer up to 2^53 - 1 | a number | `"seq":42` |
//! | a larger one | a string of its decimal digits | `"timestamp_nanos":"1700000000000000001"` |
//! | a weight | the shortest number that yields its 32 bits | `0.1`, `-0.0`, `1e20` |
//! | an infinity | a string | `"inf"`, `"-inf"` |
//! | a NaN | a string; with its bits, if not 0x7fc00000 | `"NaN"`, `"NaN:0xffc00001"` |
//! | an unavailable figure of `bench` | `null` | |
//!
//! A reader of integers should accept both forms: `BigInt(it)` in JavaScript and `int(it)` in
//! Python do; `tonumber` in `jq` gives up exactness. The lines that a key-value log exports have no
//! numbers: keys and values are base64 ([`kv`](super::kv)).
//!
//! `verify --json` prints an object even if there is no report. Its `verdict` is one of `clean`,
//! `torn-tail`, `stale`, `corrupt`, `not-a-log`, `unsupported-version` and `unreadable`; the last
//! three come with `path` and `message`.
//!
//! # Other JSON
//!
//! Fields may be added in any version; none is renamed, removed or given another meaning without a
//! line in the changelog. Times end in `_nanos` and count from the Unix epoch. What is unknown is
//! `null`.
//!
//! ```text
//! verify --json           verdict, rule, kind, label, first_seq, last_seq, records, batches,
//!                         segments, bytes, padding_bytes, bytes_cut, cut_at (path, offset),
//!                         corruption (path, offset, first_seq, last_seq, message), losses (path,
//!                         first_seq, last_seq), state_missing, state_torn, streams (how many),
//!                         streams_cut (as in salvage; null unless known), elapsed_seconds
//! stat --json             kind, writer_pid, records, first_seq, last_seq, first_time_nanos,
//!                         last_time_nanos, missing (first_seq, last_seq: records to which no
//!                         header leads), checkpoint (seq, time_nanos), closed, state_lost, losses
//!                         (how many), spares, spare_bytes, batch_records and batch_bytes (without
//!                         padding: count, mean, p50, p99, max; p50 and p99 are upper bounds,
//!                         within a factor of two), segments (path, records, batches,
//!                         record_bytes, padding_bytes, bytes, file_bytes, and the first and last
//!                         as above)
//! stat --json --watch     the same, a line each time
//! stat --json --streams   live_bytes, log_bytes, streams (stream, first_index, next_index,
//!                         live_bytes, oldest_segment)
//! inspect --seq --json    path, offset, counts, why_not, batch (its header: version, unit_bytes,
//!                         shard, first_seq, last_seq, time_nanos, salt, durable_seq, records,
//!                         payload_bytes, of_this_log), records (seq, offset, bytes, crc_matches,
//!                         data_b64: also of a damaged one)
//! inspect --damage --json corruption (null, or as in verify), places (the first 20: path, offset,
//!                         expected_seq, data_b64, likely), islands (the valid batches: path,
//!                         offset, end, and first and last as in stat), records_lost, lost (as in
//!                         salvage)
//! inspect --stats --json  record_bytes, batch_records and batch_bytes (count, mean, p50, p90, p99,
//!                         max), part_nanos, parts (from_nanos, records, batches, bytes)
//! salvage --json          records_saved, records_lost, saved (first_seq, last_seq, new_first_seq),
//!                         lost (first_seq, last_seq, after_nanos, before_nanos), streams_cut
//!                         (stream, first_index, missing_at_front: how many indexes before it,
//!                         next_index, records_lost: those behind a gap), state_lost,
//!                         bad_blocks, next_seq, written_to, corruption (as in verify)
//! truncate --json         done (false without --execute), segments, bytes, first_seq, writer_pid
//! checkpoint --json       seq, time_nanos, payload (if it is text), payload_b64
//! export                  the first line: kind, label_b64, next_seq, checkpoint (null, or seq,
//!                         time_nanos, payload_b64); each other line: seq, time_nanos, data_b64
//! dump --format kv        seq, op (put or delete), key or key_hex, value or value_hex
//! dump --format streams   seq, stream, step, index, bytes, text or hex
//! ```
//!
//! # Measuring
//!
//! `ringwal probe DIR` says in about 20 seconds what a disk is good for: what the kernel tells
//! about it, what a durable write costs by each method, how the log does, and a verdict for three
//! uses with the limits that it judges by. It takes up to 512 MiB in a directory of its own, which
//! it removes. `--json` prints the same as one object; what is unknown there is `null`, with a
//! reason.
//!
//! `--html FILE` writes the results of `probe`, `bench` and `soak` as one page that asks the
//! network for nothing, with the data in it as JSON. `ringwal bench --compare FIRST SECOND` puts
//! two files of `bench --json` side by side. A difference counts if the rounds of the runs do not
//! overlap; the report says how many such differences to expect by chance, so give both runs
//! `--rounds 5` or more.
//!
//! `ringwal bench DIR` measures a log on the file system of DIR beside two things that it could be
//! replaced with, in the same round and under the same load:
//!
//! - *The raw limits*: one write and fdatasync at a time (`x-floor`), and one direct write of all
//!   that is outstanding (`x-ideal`). `--floors false` leaves them out.
//! - *The log by hand* (`x-hand`, `x-hand-p99`): what an engineer writes in an afternoon instead of
//!   taking a library. Records are framed with a length and a CRC32C, and written with pwrite and
//!   fdatasync to one file of zeros. Threads that wait (`--mode blocking`, `batch`) share a buffer
//!   with a mutex and condition variables, and one of them writes for all. Tickets and tasks
//!   (`async`, `tasks`) have a channel, a writer thread and a oneshot for each record.
//!   `--by-hand false` leaves it out.
//!
//! The speed of a shared disk changes within a second. So all logs of a case are open at once, and
//! the same threads or tasks append to one after the other, for 20 ms each (`--turn-ms`). The raw
//! limits get their turns as well. A turn is measured once all appenders have followed (those that
//! think are not waited for) and a few batches are written, and it has whole batches. What a log
//! does in the background can fall into the turn of another; a turn as long as `--secs` makes that
//! rare.
//!
//! Both logs are read back after each measurement, and every record that was acknowledged is
//! compared; a record that differs fails the run. Ratios are made within a round; the table has the
//! medians of the rounds and their ranges. On a virtual machine, look at `stolen` before you trust
//! a percentile: a host may stop the busier log for longer.
//!
//! ```text
//! ringwal bench --mode tasks --threads 64,1000,16000 --size 100    tasks, on --workers threads
//! ringwal bench --threads 64,256 --size 100 --grow                 prepared, and growing
//! ringwal bench --threads 16 --size 100 --beside-std --hogs 2      std backend; a busy machine
//! ```
//!
//! The column `segments` says what was there when the time started. `prepared`: the log has its
//! segments (the active one and `--spare-segments`) with their blocks, like one in use, which
//! recycles them; and the file by hand has as many bytes of zeros. A run that needs more makes them
//! while it is measured, on both sides. `growing`: neither has
//! anything. `x-prepared` is the one beside the other. `x-first` is the time of the first append to
//! the new log, as a multiple of a write and fdatasync. With `--beside-std`, `x-std` is the log
//! beside itself on the std backend, and `x-hand-std` that one beside the log by hand.
//!
//! # Signals
//!
//! The first SIGINT, SIGTERM or SIGHUP ends `append`, `probe`, `bench`, `soak` and `stat --watch`
//! cleanly: appended records become durable and are acknowledged, the log is closed, `probe` and
//! `bench` remove their directories. A second SIGINT or SIGTERM ends the process at once. Before a
//! signal ends `backup`, `salvage` or `import`, their unfinished directory is removed. A SIGHUP
//! that is ignored when the command starts stays ignored (`nohup`).
//!
//! # Limits of the process
//!
//! The *file-size limit* (`ulimit -f`) ends a process with the signal SIGXFSZ, unless the process
//! ignores it. The command ignores it and names the limit in its message. The library does not
//! change the signals of its process: a program that uses it under such a limit should ignore
//! SIGXFSZ. It then gets [`NoSpace`](crate::Error::NoSpace) if a segment cannot be created, or an
//! [`Io`](crate::Error::Io) that ends the open log ([`durability`](super::durability)).
//!
//! *Descriptors* (`ulimit -n`): a log uses about a dozen, and keeps up to 64 segments open for
//! reading, fewer if descriptors are scarce. A hundred are enough to dump, recover and open a log
//! of any number of segments.
