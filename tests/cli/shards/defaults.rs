//! `verify` and `backup` without `--shard` and `--all-shards`.

use super::service::{Kind, Service};
use super::{FOUR, verdicts};
use crate::command::{assert_exit, new_dir, run, stderr};
use crate::operator::{json, stdout};

#[test]
fn every_shard_is_checked_and_copied() {
    for kind in [Kind::Raw, Kind::Events] {
        let service = Service { kind, count: 3 };
        let (parent, dir) = new_dir();
        let [copy, refused] = ["copy", "refused"].map(|name| parent.path().join(name));
        service.write(&dir, 1..=3);
        let checked = run(&["verify"], &dir);
        let copied = run(&["backup", copy.to_str().unwrap()], &dir);
        for done in [&checked, &copied] {
            assert_exit(done, 0);
            assert!(!stderr(done).contains("left out"), "{}", stderr(done));
        }
        assert!(stdout(&checked).ends_with("passed:   3 shards\n"));
        assert_eq!(service.read(&copy), service.holding(1..=3));

        service.damage(&dir, 2);
        let checked = run(&["verify", "--json"], &dir);
        assert_exit(&checked, 1);
        let lines = stdout(&checked);
        let reports = Vec::from_iter(lines.lines().map(|it| serde_json::from_str(it).unwrap()));
        assert_eq!(verdicts(&reports), ["clean", "clean", "corrupt"]);
        assert_eq!(reports[2]["shard"], 2);
        assert_exit(&run(&["verify", "--shard", "0"], &dir), 0);
        assert_exit(&run(&["backup", refused.to_str().unwrap()], &dir), 1);
        assert!(!refused.exists());
    }
}

#[test]
fn missing_shards_are_named_and_the_copy_has_the_others() {
    let (parent, dir) = new_dir();
    FOUR.write(&dir, 1..=1);
    for (gone, named) in [(3, "shard 3"), (1, "shard 1, 3"), (2, "shard 1, 2, 3")] {
        FOUR.remove(&dir, gone, |_| true);
        let copy = parent.path().join(format!("copy-{gone}"));
        for done in [run(&["verify"], &dir), run(&["backup", copy.to_str().unwrap()], &dir)] {
            assert_exit(&done, 1);
            assert!(stderr(&done).contains(named), "{}", stderr(&done));
        }
        assert_exit(&run(&["verify", "--shard", "0"], &copy), 0);
        let has_shard_2 = run(&["verify", "--shard", "2"], &copy).status.success();
        assert_eq!(has_shard_2, gone != 2);
    }
    // One log is left, so its report has the form of any single log's.
    let mut selected = json(&run(&["verify", "--json", "--shard", "0"], &dir));
    let report: serde_json::Value =
        serde_json::from_str(&stdout(&run(&["verify", "--json"], &dir))).unwrap();
    selected["elapsed_seconds"] = report["elapsed_seconds"].clone();
    assert!(report == selected && report.get("shard").is_none(), "{report}");
}
