//! gocryptfs, which trims inside a block by removing the block and writing its first part again.

use std::process::Child;

use ringwal::Durability;

use super::*;
use crate::page_cache::{remount, shell};

/// A mount of gocryptfs, whose files are on the test's disk.
struct Encrypted(Child);

impl Encrypted {
    fn mount(at: &Path) -> Option<Encrypted> {
        let script = "exec gocryptfs -q -fg -extpass 'echo a' \"$DISK/log\" \"$DISK.plain\"";
        let mut mount = Encrypted(Command::new("sh").args(["-c", script]).spawn().unwrap());
        let is_mounted =
            || Command::new("mountpoint").arg("-q").arg(at).status().unwrap().success();
        support::poll_until(|| is_mounted() || mount.0.try_wait().unwrap().is_some());
        is_mounted().then_some(mount)
    }
}

impl Drop for Encrypted {
    fn drop(&mut self) {
        shell("umount -l \"$DISK.plain\" || true");
        self.0.kill().and_then(|()| self.0.wait()).unwrap();
    }
}

// Checks promise 6.
#[test]
fn a_power_cut_after_a_rotation_loses_nothing_on_gocryptfs() {
    let case: Case = |dir, backend| {
        let plain = dir.parent().unwrap().with_extension("plain");
        shell("mkdir \"$DISK/log\" \"$DISK.plain\"");
        shell("gocryptfs -q -init -scryptn 10 -extpass 'echo a' \"$DISK/log\"");
        for level in [Durability::Synced, Durability::Written] {
            let Some(mount) = Encrypted::mount(&plain) else { return skip("no FUSE") };
            let path = plain.join(format!("{level:?}"));
            // gocryptfs does not make a new directory durable.
            fs::create_dir(&path).unwrap();
            shell("sync -f \"$DISK\"");
            let log = builder(&path, backend).durability(level).open().unwrap();
            append(&log, 35);
            let acked = log.flush().unwrap();
            assert!(log.segments().len() > 1);
            shut_down(dir).unwrap();
            drop((log, mount));
            remount("loop");
            let _mount = Encrypted::mount(&plain).unwrap();
            assert_content(&builder(&path, backend).open().unwrap(), acked);
        }
    };
    let make = "gocryptfs -version && mkfs.ext4 -q -b 4096 \"$IMAGE\" 64M";
    run_case("a_power_cut_after_a_rotation_loses_nothing_on_gocryptfs", case, Some(make));
}
