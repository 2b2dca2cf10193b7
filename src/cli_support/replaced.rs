//! Words what a command has replaced, and what remains to do.

use crate::cli_support::left_out::list;
use crate::shell::shell_word;
use crate::{DisplacedCursor, Log, Replaced};

/// What the copies of a log need once it has gone back to an earlier state.
const AFTER_RESTORE: &str = "\
next:     Start the service. Run its archiver once with --take-over. If a standby's follower stops,
          run it once with --start-anew. A sink keeps its bookmark, and needs no reset:
          `consumer_after` or `tail --bookmark` tells it which records to undo.";

/// What the copies of a log need once it has been salvaged.
pub const AFTER_SALVAGE: &str = "\
next:     Give the archiver, your monitoring and any later restore a new prefix, and keep the old
          archive. Run each standby's follower once with --start-anew. Then start the service.
          A sink keeps its bookmark. `consumer_after` finds its record, or else returns `Unmatched`,
          as it does if that record was lost: see \"Exactly-once delivery\" in the manual.";

/// The lines that say where the new files and the old ones are, and which positions gave way.
pub fn describe(done: &Replaced) -> String {
    let shards = match &done.shards[..] {
        [shard] if shard.get() == 0 => None,
        shards => list(shards.iter().map(ToString::to_string)),
    };
    let shards = shards.map_or(String::new(), |shards| format!("shard {shards} of "));
    let mut text = format!("in place: {shards}{}", done.dir.display());
    if let Some(old_dir) = &done.old_dir {
        let old_dir = old_dir.display();
        text += &format!("\nold log:  {old_dir}; delete it once you have checked the data");
    }
    for DisplacedCursor { shard, name, next_seq } in &done.displaced {
        let option = if shard.get() == 0 { String::new() } else { format!(" --shard {shard}") };
        text += &format!(
            "\nwarning:  consumer {name} keeps its later position in the old log, which is\
             \n          unrelated. The new log had it at record {next_seq}. To go back to that:\
             \n          ringwal consumers {}{option} --reset {name} --from {next_seq}",
            shell_word(&done.dir)
        );
    }
    text
}

/// The last lines of a restore: whether its source may be a wrong one, and what remains to do.
pub fn after_restore(done: &Replaced) -> String {
    let Some(&first) = done.unrelated.first() else { return AFTER_RESTORE.to_owned() };
    let shards = list(done.unrelated.iter().map(ToString::to_string));
    let shards = shards.filter(|_| done.shards.len() > 1);
    let shards = shards.map_or(String::new(), |shards| format!("shard {shards} of "));
    let lineage = Log::builder(&done.dir).shard(first).consumers().lineage();
    let has_mark = lineage.is_ok_and(|lineage| lineage.has_mark());
    let (doubt, next) = match has_mark {
        true => (
            "comes from a salvage, an edited import or an excerpt of an archive.\
             \n          It may lack records, the checkpoint and consumers. An excerpt is only for\
             \n          reading: in its place, restore a backup, or the archive without a start.",
            AFTER_SALVAGE,
        ),
        false => ("is not known to be a copy of the old one. Check the source.", AFTER_RESTORE),
    };
    let mut text = format!("warning:  {shards}the new log {doubt}");
    if let Some(command) = way_back(done) {
        text += "\n          To go back to the old log, unless it is damaged:";
        text += &format!("\n          {command}");
    }
    format!("{text}\n{next}")
}

/// The command that restores the old log. A restored log is writable, so a replica must also be
/// demoted, or its leader's log would have two writers. `None` if the old log cannot be examined.
fn way_back(done: &Replaced) -> Option<String> {
    let (old_dir, dir) = (done.old_dir.as_ref()?, shell_word(&done.dir));
    let mut command = format!("ringwal restore {} {dir}", shell_word(old_dir));
    if let [only] = done.shards[..] {
        command += &format!(" --shard {only}");
    }
    for &shard in &done.shards {
        if Log::builder(old_dir).shard(shard).consumers().is_replica().ok()? {
            command += &format!(" && ringwal demote {dir} --shard {shard}");
        }
    }
    Some(command)
}

/// The value of the JSON field `old_dir`.
pub fn old_dir(done: Option<&Replaced>) -> Option<String> {
    Some(done?.old_dir.as_ref()?.display().to_string())
}
