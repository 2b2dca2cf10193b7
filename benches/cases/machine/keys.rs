//! A state of millions of small keys, for which serde's work outweighs the disk's.

use std::collections::{HashMap, VecDeque};
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;
use std::time::Instant;

use ringwal::machine::{Durable, StateMachine};
use ringwal::{Commit, Log, Reader};
use serde::{Deserialize, Serialize};

use crate::machine::{CLONED, End};
use crate::process::{in_child, memory_mib};
use crate::rounds::{Bound, Figure, Outcome, Setup, interleave_for, seconds};

/// The first argument of a child process.
pub(crate) const CHILD: &str = "keys-child";

const MILLION: u64 = 1_000_000;
const CHUNK_BYTES: usize = 127 << 10;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Keys {
    values: HashMap<String, String>,
    end: End,
}

impl StateMachine for Keys {
    /// The number of keys to set.
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, keys: &u64) {
        self.values.extend((0..*keys).map(|n| (format!("key:{n:012}"), format!("{n:016}"))));
    }
}

/// Appends each write as a record, with one in flight.
struct ChunkWriter<'a>(&'a Log, Option<Commit>);

impl Write for ChunkWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        self.1 = Some(self.0.submit(bytes).map_err(io::Error::other)?);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.1.iter().try_for_each(|commit| commit.wait().map(drop)).map_err(io::Error::other)
    }
}

struct ChunkReader(Reader, VecDeque<u8>);

impl Read for ChunkReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.1.is_empty()
            && let Some(record) = self.0.next()
        {
            self.1.extend(record.map_err(io::Error::other)?.data());
        }
        self.1.read(out)
    }
}

/// A snapshot without checks: it clones, writes and decodes the state, but compares nothing.
fn unchecked_snapshot(log: &Log, keys: &Keys) -> Outcome<()> {
    let mut writer = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(log, None));
    rmp_serde::encode::write_named(&mut writer, &keys.clone())?;
    writer.flush()?;
    let decoded: Keys = rmp_serde::from_read(ChunkReader(log.reader()?, VecDeque::new()))?;
    assert_eq!(decoded.values.len(), keys.values.len());
    Ok(())
}

/// The child's side of [`in_child`]. It prints the step's seconds first.
pub(crate) fn child(step: &str, keys: u64, dir: &Path) -> Outcome<()> {
    if step == "unchecked" {
        let log = Log::open(dir)?;
        let mut state = Keys::default();
        state.apply(&keys);
        println!("{}", seconds(|| unchecked_snapshot(&log, &state))?);
        return Ok(());
    }
    let start = Instant::now();
    let machine = Durable::<Keys>::open(dir)?;
    if step == "restart" {
        assert_eq!(machine.read(|state| state.values.len() as u64)?, keys);
        println!("{}", start.elapsed().as_secs_f64());
        return Ok(());
    }
    let opened_mib = memory_mib("VmRSS:")?;
    machine.execute(&keys)?;
    let state_mib = memory_mib("VmRSS:")? - opened_mib;
    let start = Instant::now();
    let total = seconds(|| Ok(machine.snapshot()?))?;
    let cloned = CLONED.lock().expect("no thread panics").expect("there was a snapshot");
    // The snapshot of a close must reuse the memory of the first.
    machine.execute(&0)?;
    machine.close()?;
    let copies = (memory_mib("VmHWM:")? - opened_mib) / state_mib;
    println!("{total} {} {copies}", (cloned - start).as_secs_f64());
    Ok(())
}

/// The cost of a snapshot's checks, and the times that the manual gives.
pub(crate) fn run(setup: &Setup) -> Outcome<Vec<Figure>> {
    let time =
        |step| -> Outcome<f64> { Ok(in_child(CHILD, step, setup.new_dir()?.path(), MILLION)?[0]) };
    let [checked, unchecked] = interleave_for(5, [&|_| time("snapshot"), &|_| time("unchecked")])?;
    let name = "time of a snapshot of a million keys, of one without checks";
    let ratio = checked.over(&unchecked);
    println!("{name}: {ratio}; {checked} s");
    let mut figures = vec![Figure::new(name, ratio.median(), Bound::AtMost(1.5))];
    for keys in [MILLION, 5 * MILLION] {
        let dir = setup.new_dir()?;
        let [total, pause, copies] = in_child(CHILD, "snapshot", dir.path(), keys)?[..] else {
            unreachable!()
        };
        let restart = in_child(CHILD, "restart", dir.path(), keys)?[0];
        println!("{keys} keys: pause {pause:.2} s, snapshot {total:.2} s, restart {restart:.2} s");
        let name = format!("copies of {keys} keys in memory during a snapshot");
        // A hash map has two tables while it grows.
        figures.push(Figure::new(name, copies, Bound::AtMost(2.5)));
    }
    Ok(figures)
}
