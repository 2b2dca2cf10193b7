//! A file with another hard link, and limits on making its copy.

use std::assert_matches;

use super::*;

#[test]
fn without_space_for_a_copy_a_linked_file_stays_unchanged_and_the_log_goes_on() {
    let test = "without_space_for_a_copy_a_linked_file_stays_unchanged_and_the_log_goes_on";
    run_case(test, no_space_for_a_copy, Some(EXT4));
}

fn no_space_for_a_copy(dir: &Path, backend: BackendKind) {
    append(&builder(dir, backend).open().unwrap(), 10);
    let copy = dir.with_extension("copy");
    let link = || Command::new("cp").arg("-al").args([dir, &copy]).status().unwrap().success();
    assert!(link());
    let filler = fill(dir);
    // An open could not record its epoch, and must not give up the history instead.
    assert!(matches!(builder(dir, backend).open(), Err(Error::NoSpace { .. })));
    std::fs::remove_dir_all(&copy).unwrap();
    let log = builder(dir, backend).open().unwrap();
    assert_eq!(log.consumers().history().unwrap().epochs().len(), 2);

    make_room(&filler);
    assert!(link());
    let before = support::snapshot(&copy);
    let filler = fill(dir);
    let cut = Seq::new(7);
    for refused in [log.checkpoint(Seq::FIRST, ""), log.truncate_after(cut)] {
        let error = refused.unwrap_err();
        assert_matches!(error, Error::NoSpace { .. });
        assert!(error.to_string().contains("hard link"), "{error}");
    }
    assert_content(&log, Seq::new(10));
    assert!(!support::files(dir).iter().any(|name| name.ends_with(".unshare")));
    make_room(&filler);
    log.truncate_after(cut).unwrap();
    drop(log);
    assert_goes_on(dir, backend, cut);
    assert!(support::snapshot(&copy) == before);
}

#[test]
fn a_service_that_must_not_call_fchown_survives_links_and_backups() {
    run_case("a_service_that_must_not_call_fchown_survives_links_and_backups", no_fchown, None);
}

fn no_fchown(dir: &Path, backend: BackendKind) {
    if let Err(error) = resource::filter_call(libc::SYS_fchown, libc::SECCOMP_RET_KILL_PROCESS) {
        return skip(format!("no system call filter: {error}"));
    }
    let link = |copy: PathBuf| {
        fs::create_dir(&copy).unwrap();
        for name in ["state", "history", "lock"] {
            fs::hard_link(dir.join(name), copy.join(name)).unwrap();
        }
    };
    append(&builder(dir, backend).open().unwrap(), 1);
    link(dir.with_extension("closed"));
    let log = builder(dir, backend).open().unwrap();
    link(dir.with_extension("open"));
    log.checkpoint(Seq::FIRST, "").unwrap();
    assert_eq!(log.backup_to(dir.with_extension("backup")).unwrap().records, 1);
    log.close().unwrap();
}
