//! As PID 1, `follow` inherits the processes that its command leaves behind.

use std::fs::{self, File};
use std::path::Path;

use super::{RINGWAL, as_pid_1, can_run};
use crate::command::{assert_exit, memory_dir, run};
use crate::daemons::Running;

/// Leaves a process that ends with code 2 once the file `go` exists. `orphan` has its outer id.
const LEAVE: &str = "(sh -c 'read pid rest </proc/self/stat; echo $pid >>orphan
    until [ -e go ]; do sleep 0.01; done; exit 2' >/dev/null 2>&1 &)";

#[test]
fn follow_reaps_orphans_and_still_learns_the_exit_code_of_its_command() {
    let test = "follow_reaps_orphans_and_still_learns_the_exit_code_of_its_command";
    if !can_run(test, as_pid_1("/".as_ref()).arg("true")) {
        return;
    }
    for (then, said) in [
        ("exec \"$0\" ship log", "created:"),
        ("exit 255", "exited with code 255"),
        // The command ends long before its session does.
        ("exec 3<&0; \"$0\" ship log --timeout 1h <&3 & exit 0", "created:"),
    ] {
        let dir = memory_dir();
        let path = |name| dir.path().join(name);
        let read = |name| fs::read_to_string(path(name)).unwrap_or_default();
        assert_exit(&run(&["append", "--generate", "1"], &path("log")), 0);
        let mut command = as_pid_1(dir.path());
        command.args([RINGWAL, "follow", "replica", "--name", "it", "--", "sh", "-c"]);
        command.args([&format!("{LEAVE}; {then}"), RINGWAL]);
        command.stdout(File::create(path("out")).unwrap());
        let mut follow = Running::start(command.stderr(File::create(path("err")).unwrap()));
        follow.run_until(|| read("err").contains(said) && read("orphan").ends_with('\n'));
        let orphan = Path::new("/proc").join(read("orphan").lines().next().unwrap());
        assert!(orphan.exists());
        fs::write(path("go"), "").unwrap();
        follow.run_until(|| !orphan.exists());
    }
}
