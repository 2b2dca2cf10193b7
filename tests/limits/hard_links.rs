//! A file with another hard link, and no space for its copy.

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
        assert!(matches!(error, Error::NoSpace { .. }), "{error}");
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
