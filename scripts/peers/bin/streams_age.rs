//! What it costs to keep the newest records of many groups, in ringwal's streams and in raft-engine:
//! bytes written for each byte appended, and room for each byte kept.
//!
//!     run.sh streams_age DIR [GROUPS] [KEPT] [AGE]
//!
//! Each of GROUPS (100) keeps its last KEPT (2,000) records of 100 bytes, until AGE (16) times as many
//! were appended to the busiest ones. One group in ten gets a record in every round, the next one in
//! every second round, and so on; a round is one batch and one sync. So old records of slow groups lie
//! among dead ones of busy groups, and have to be moved before their file can go.
use protobuf::well_known_types::BytesValue;
use raft_engine::{Config, Engine, LogBatch, MessageExt, ReadableSize};
use ringwal::streams::{StreamBatch, Streams};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const RECORD: usize = 100;
const FILE: u64 = 4 << 20;

type Res<T> = Result<T, Box<dyn std::error::Error>>;

trait Groups {
    /// Appends a record to each of these groups, with its index, and returns when all are durable.
    fn append(&mut self, groups: &[(u64, u64)], record: &[u8]) -> Res<()>;
    /// The group keeps its records from `first` on.
    fn truncate(&mut self, group: u64, first: u64) -> Res<()>;
    fn make_room(&mut self) -> Res<()>;
    /// Prints what the written bytes were, if it knows.
    fn explain(&self, _appended: f64) {}
}

impl Groups for Streams {
    fn append(&mut self, groups: &[(u64, u64)], record: &[u8]) -> Res<()> {
        let mut batch = StreamBatch::new();
        groups.iter().for_each(|&(group, _)| _ = batch.append(group, record));
        Ok(self.write(&batch)?)
    }

    fn truncate(&mut self, group: u64, first: u64) -> Res<()> {
        Ok(self.stream(group)?.truncate_before(first)?)
    }

    fn explain(&self, appended: f64) {
        let all = self.metrics();
        let parts = [all.written_bytes - all.padding_bytes, all.padding_bytes, all.zero_bytes];
        let [records, padding, zeros] = parts.map(|bytes| bytes as f64 / appended);
        println!("  of that: {records:.2} records and copies, {padding:.2} padding, {zeros:.2} zeros");
    }

    /// It does that by itself.
    fn make_room(&mut self) -> Res<()> {
        Ok(())
    }
}

struct Entry;

impl MessageExt for Entry {
    type Entry = BytesValue;
    fn index(entry: &BytesValue) -> u64 {
        let index = entry.get_value().first_chunk().expect("the record begins with its index");
        u64::from_le_bytes(*index)
    }
}

impl Groups for Engine {
    fn append(&mut self, groups: &[(u64, u64)], record: &[u8]) -> Res<()> {
        let mut batch = LogBatch::with_capacity(groups.len());
        for &(group, index) in groups {
            let mut entry = BytesValue::new();
            entry.set_value([&index.to_le_bytes(), &record[8..]].concat());
            batch.add_entries::<Entry>(group + 1, &[entry])?;
        }
        self.write(&mut batch, true)?;
        Ok(())
    }

    fn truncate(&mut self, group: u64, first: u64) -> Res<()> {
        self.compact_to(group + 1, first);
        Ok(())
    }

    fn make_room(&mut self) -> Res<()> {
        self.purge_expired_files()?;
        Ok(())
    }
}

fn run(name: &str, dir: &Path, [groups, kept, age]: [u64; 3]) -> Res<()> {
    let live = groups * kept * RECORD as u64;
    let mut log: Box<dyn Groups> = match name {
        "ringwal" => Box::new(Streams::builder(dir).segment_bytes(FILE).open()?),
        _ => Box::new(Engine::open(Config {
            dir: dir.to_string_lossy().into_owned(),
            batch_compression_threshold: ReadableSize(0),
            target_file_size: ReadableSize(FILE),
            purge_threshold: ReadableSize(2 * live),
            ..Default::default()
        })?),
    };
    let record: Vec<u8> = (0..RECORD as u32).map(|at| (at * 37) as u8).collect();
    let mut next = vec![0; groups as usize];
    let (mut appended, mut room, since) = (0, 0, std::time::Instant::now());
    for round in 0..kept * age {
        let due = (0..groups).filter(|group| round % (1 + group % 10) == 0);
        let due: Vec<_> = due.map(|group| (group, next[group as usize])).collect();
        log.append(&due, &record)?;
        due.iter().for_each(|&(group, _)| next[group as usize] += 1);
        appended += due.len() * RECORD;
        if round % (kept / 10) == 0 {
            for (group, next) in (0..).zip(&next).filter(|(_, next)| **next > kept) {
                log.truncate(group, next - kept)?;
            }
            log.make_room()?;
            room = room.max(size_of(dir)?);
        }
    }
    let secs = since.elapsed().as_secs_f64();
    let io = std::fs::read_to_string("/proc/self/io")?;
    let written = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    let written: f64 = written.ok_or("no write_bytes")?.parse()?;
    let held: u64 = next.iter().map(|next| next.min(&kept) * RECORD as u64).sum();
    println!(
        "{name:12} {:11.1} {:7.1} {:22.2} {:19.2} {:12.0}",
        appended as f64 / 1e6,
        held as f64 / 1e6,
        written / appended as f64,
        room as f64 / held as f64,
        appended as f64 / RECORD as f64 / secs,
    );
    log.explain(appended as f64);
    Ok(())
}

/// The room that the files take on the disk.
fn size_of(dir: &Path) -> Res<u64> {
    let mut sum = 0;
    for file in std::fs::read_dir(dir)? {
        // It may be gone by now.
        sum += file?.metadata().map_or(0, |file| file.blocks() * 512);
    }
    Ok(sum)
}

fn main() -> Res<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let dir = args.first().ok_or("streams_age DIR [GROUPS] [KEPT] [AGE]")?;
    let number = |at: usize, default| args.get(at).map_or(Ok(default), |arg| arg.parse());
    let sizes = [number(1, 100)?, number(2, 2000)?, number(3, 16)?];
    if let Some(name) = args.get(4) {
        return run(name, Path::new(dir), sizes);
    }
    println!("library      appended MB kept MB written per appended room per kept, max  records/s");
    for name in ["ringwal", "raft-engine"] {
        let dir = Path::new(dir).join(format!("age-{name}"));
        std::fs::create_dir_all(&dir)?;
        let sizes = sizes.map(|size| size.to_string());
        let status = std::process::Command::new(std::env::current_exe()?)
            .arg(&dir)
            .args(sizes)
            .arg(name)
            .status()?;
        std::fs::remove_dir_all(&dir)?;
        if !status.success() {
            return Err(format!("{name} failed").into());
        }
    }
    Ok(())
}
