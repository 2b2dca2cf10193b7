//! `compacted DIR kv|streams FROM TO` checks that a store or a stream has the numbers below `FROM`,
//! adds those below `TO`, and compacts it.

use std::ops::Range;

use ringwal::kv::DataWal;
use ringwal::streams::Streams;

fn kv(dir: &str, numbers: Range<u64>) -> ringwal::Result<()> {
    let store = DataWal::builder(dir).compact_above_percent(None).open()?;
    assert_eq!(store.len()? as u64, numbers.start);
    for number in 0..numbers.start {
        assert_eq!(store.get(number.to_string())?, Some(number.to_string().into_bytes()));
    }
    for number in numbers {
        store.put(number.to_string(), [0; 4096])?;
        store.put(number.to_string(), number.to_string())?;
    }
    store.compact()?;
    store.close()
}

fn streams(dir: &str, numbers: Range<u64>) -> ringwal::Result<()> {
    let streams = Streams::open(dir)?;
    let kept = streams.stream("kept")?;
    let dropped = streams.stream("dropped")?;
    let indexes = kept.range()?;
    assert_eq!(indexes.end - indexes.start, numbers.start);
    for (number, index) in indexes.enumerate() {
        assert_eq!(kept.read(index)?.data(), number.to_string().as_bytes());
    }
    for number in numbers {
        kept.append(number.to_string())?;
        dropped.truncate_before(dropped.append([0; 4096])?)?;
    }
    streams.compact()?;
    streams.close()
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match Vec::from_iter(args.iter().map(String::as_str))[..] {
        [dir, "kv", from, to] => Ok(kv(dir, from.parse()?..to.parse()?)?),
        [dir, "streams", from, to] => Ok(streams(dir, from.parse()?..to.parse()?)?),
        _ => Err("usage: compacted DIR kv|streams FROM TO".into()),
    }
}
