//! A replica on a full disk.

mod hosts;
mod outage;
mod replacement;

use crate::command::{assert_exit, stderr};
use crate::full_disk::fixtures::PAGE;
use crate::full_disk::on_a_small_disk;

/// `$L` is a leader on another disk. `await TEXT` waits until the follower `$F` has printed that.
const PRELUDE: &str = r#"
    L="$D.other/leader" SAID="$D.other/said" F=
    mkdir "$D.other"
    trap 'test -z "$F" || kill "$F"; cat "$SAID" >&2; rm -r "$D.other"' EXIT
    : > "$SAID"
    fill() { cat /dev/zero >> "$D/filler" 2> /dev/null || true; }
    add() { "$R" append "$L" --generate "$1" --size 1000 --segment-bytes 256KiB > /dev/null 2>&1; }
    once() { "$R" follow "$D/log" --name standby --once -- "$R" ship "$L" >> "$SAID" 2>&1; }
    start() { "$R" follow "$D/log" --name standby -- "$R" ship "$L" >> "$SAID" 2>&1 & F=$!; }
    await() {
        tries=0
        until grep -q "$1" "$SAID"; do kill -0 "$F"; test $((tries += 1)) -lt 6000; sleep 0.05; done
    }
    stop() { kill "$F"; wait "$F"; F=; }
    same() { "$R" verify "$D/log"; "$R" history "$L" "$D/log" | grep agree; }
"#;

/// Runs a script, and returns what the followers have printed.
fn said(test: &str, script: &str) -> Option<String> {
    let output = on_a_small_disk(test, &format!("{PRELUDE}{script}"), "auto")?;
    assert_exit(&output, 0);
    Some(stderr(&output))
}

#[test]
fn follow_names_its_own_full_disk_and_continues_when_there_is_space() {
    for (before, acknowledged) in [("", "record 1,"), ("once", "record 11,")] {
        let script = format!(
            r#"
            add 10; {before}
            fill; add 1000; start
            await "not enough disk space for $D/log.*next try"
            "$R" consumers "$L" | grep "next: *{acknowledged}"
            rm "$D/filler"
            await "durable up to 1010, .* lag 0"
            stop; same
            "#
        );
        let Some(said) = said("follow_names_its_own_full_disk", &script) else { return };
        assert!(!said.contains("connection") && !said.contains("peer"), "{said}");
    }
}

#[test]
fn follow_names_the_page_on_full_disks_whether_it_exits_or_retries() {
    let script = r#"
        add 10; once; fill; add 1000
        code=0; once || code=$?
        test $code = 1
        start; await "next try"; stop
    "#;
    let Some(said) = said("follow_names_the_page_on_full_disks", script) else { return };
    let title = PAGE.lines().next().unwrap().strip_prefix("# ").unwrap();
    for ending in ["\n", "; next try"] {
        let advice = format!("see \"{title}\" in the manual (docs/full-disks.md){ending}");
        assert!(said.contains(&advice), "{said}");
    }
}

#[test]
fn a_replica_on_a_full_disk_frees_what_its_leader_has_freed() {
    let script = r#"
        add 3000; once
        "$R" checkpoint "$L" --set 2900
        "$R" truncate "$L" --before 2901 --execute
        "$R" consumers "$L" --set new-consumer
        add 500; fill; start
        await "durable up to 3500, .* lag 0"
        stop; same
        test -s "$D/log/consumer-new-consumer.leader"
    "#;
    said("a_replica_on_a_full_disk_frees", script);
}

#[test]
fn roles_change_on_a_full_disk_with_their_history_and_consumers() {
    let script = r#"
        add 5; add 5
        "$R" consumers "$L" --set audit
        once; add 200; fill
        code=0; once || code=$?
        test $code = 1
        for round in 1 2; do
            "$R" promote "$D/log" --max-loss any
            test "$("$R" history "$D/log" | grep -c promote)" = $round
            "$R" consumers "$D/log" | grep audit
            "$R" demote "$D/log"
        done
        "$R" follow "$D/log" --rewind-to 5
        "$R" consumers "$L" --remove standby
        rm "$D/filler"; once; same
    "#;
    said("roles_change_on_a_full_disk", script);
}
