//! What a restore needs of the disk, of descriptors and of listings.

use std::fs;
use std::path::Path;

use ringwal::replication::ShardId;
use ringwal::{Log, Seq};

use super::RESTORE;
use super::interrupted::{has_strace, output};
use crate::command::{assert_exit, memory_dir};
use crate::full_disk::on_a_small_disk;
use crate::operator::procedures::paste;

/// Makes `log` and its `backup`.
fn sharded(root: &Path, shards: u16, consumers: usize) {
    let (dir, one) = (root.join("log"), root.join("one"));
    fs::create_dir(&dir).unwrap();
    for shard in (0..shards).map(ShardId::new) {
        let mut new = Log::builder(&one).shard(shard).rebuild(Seq::FIRST).unwrap();
        new.push(1, ["record"]).unwrap();
        new.finish().unwrap();
        for number in 0..consumers {
            drop(Log::builder(&one).shard(shard).consumer(&format!("c{number}")).unwrap());
        }
        for name in support::files(&one) {
            fs::rename(one.join(&name), dir.join(&name)).unwrap();
        }
    }
    assert_eq!(paste("ringwal backup log backup", root), 0);
}

#[test]
fn a_restore_needs_no_descriptor_for_each_consumer() {
    let root = memory_dir();
    sharded(root.path(), 2, 48);
    assert_eq!(paste(&format!("ulimit -Sn 40; {RESTORE}"), root.path()), 0);
    let consumers = Log::builder(root.path().join("log")).shard(ShardId::new(1)).consumers();
    assert_eq!(consumers.list().unwrap().len(), 48);
}

#[test]
fn a_restore_lists_directories_as_often_for_many_shards_as_for_few() {
    if !has_strace("a_restore_lists_directories_as_often") {
        return;
    }
    let listings = |shards| {
        let root = memory_dir();
        sharded(root.path(), shards, 1);
        assert_exit(&output("strace -o trace -e trace=getdents64", RESTORE, root.path()), 0);
        let trace = fs::read_to_string(root.path().join("trace")).unwrap();
        // Each listing ends with a call that returns nothing.
        trace.lines().filter(|line| line.ends_with("= 0")).count()
    };
    assert_eq!(listings(12), listings(2));
}

#[test]
fn a_replacement_that_does_not_fit_gives_its_space_back_and_names_the_replaced_logs() {
    let script = r#"
        free() { df -k --output=avail "$D" | tail -n 1; }
        for shard in 0 1 2; do "$R" append "$D/log" --generate 9 --shard $shard --backend $B \
            --segment-bytes 128KiB; done
        "$R" backup "$D/log" "$D/backup"
        "$R" restore "$D/backup" "$D/log"
        old=$(echo "$D"/log/replaced-*)
        refusals=0
        for kib in $(seq 0 16 4096); do
            rm -f "$D/filler"
            head -c $(( ($(free) - kib) * 1024 )) /dev/zero > "$D/filler" || true
            before=$(free)
            if said=$("$R" restore "$D/backup" "$D/log" 2>&1); then break; fi
            refusals=$((refusals + 1))
            case $said in *"not enough disk space"*"$old ("*) ;; *) echo "$said" >&2; exit 1 ;; esac
            "$R" verify "$D/log" > /dev/null 2>&1
            test "$(echo "$D"/log/replace*)" = "$old"
            test "$(free)" -ge "$before"
        done
        test $refusals -gt 3
        test "$(echo "$D"/log/replace*)" != "$old"
    "#;
    let test = "a_replacement_that_does_not_fit";
    let Some(output) = on_a_small_disk(test, script, "std") else { return };
    assert_exit(&output, 0);
}
