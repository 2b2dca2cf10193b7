//! `verify`, `fence` and `prune`.

use indicatif::BinaryBytes;
use serde_json::json;

use crate::cli::{Args, PruneArgs};
use crate::exit::Failure;
use crate::output::{self, Progress, count, one_line};
use crate::store;

pub(crate) async fn verify(args: &Args, url: &str) -> Result<(), Failure> {
    let archive = store::open(url, args)?;
    let progress = Progress::of("entries");
    let found = archive.verify(|done, total| progress.set(done, total)).await?;
    drop(progress);
    let json = json!({
        "ok": found.problem_count == 0,
        "entries": found.entries,
        "records": found.records,
        "bytes": found.bytes,
        "problem_count": found.problem_count,
        "problems": found.problems.iter().map(ToString::to_string).collect::<Vec<_>>(),
    });
    let problems = count(found.problem_count, "problem");
    let listed: String = found.problems.iter().map(|it| one_line(it) + "\n").collect();
    let text = format!(
        "{listed}checked {}, {}, {}: {problems}",
        count(found.entries, "entry"),
        count(found.records, "record"),
        BinaryBytes(found.bytes),
    );
    output::report(args.json, json, &text)?;
    match found.problem_count {
        0 => Ok(()),
        _ => Err(Failure::failed(format!("the archive has {problems}"))),
    }
}

pub(crate) async fn fence(args: &Args, url: &str) -> Result<(), Failure> {
    let seq = store::open(url, args)?.fence().await?;
    let text = format!("fenced after record {seq}; only `run --take-over` can continue");
    output::report(args.json, json!({ "archived_seq": seq.get() }), &text)
}

pub(crate) async fn prune(args: &Args, options: &PruneArgs) -> Result<(), Failure> {
    let archive = store::open(&options.url, args)?;
    let progress = Progress::of("entries");
    let show = |done, total| progress.set(done, total);
    let pruned = archive.prune(options.keep, options.execute, show).await?;
    drop(progress);
    let json = json!({
        "executed": options.execute,
        "first_entry": pruned.first_entry,
        "entries": pruned.entries,
        "bytes": pruned.bytes,
    });
    let amount = count(pruned.entries, "entry");
    let first = pruned.first_entry;
    let amount = format!("{amount}, {}, before entry {first}", BinaryBytes(pruned.bytes));
    let text = match options.execute {
        true => format!("deleted {amount}"),
        false => format!("--execute would delete {amount}"),
    };
    output::report(args.json, json, &text)
}
