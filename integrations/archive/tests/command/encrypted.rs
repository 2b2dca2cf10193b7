//! Archives and restores in directories that fscrypt encrypts.

use support::fscrypt::on_encrypting_disk;

use crate::fixture::{Fixture, records};

#[test]
fn a_restore_keeps_the_encryption_of_its_target_or_fails() {
    on_encrypting_disk("a_restore_keeps_the_encryption_of_its_target_or_fails", |disk| {
        let it = Fixture::archived();
        let target = disk.root.join("target");
        let restore = format!("restore URL {}", target.display());
        disk.encrypted_dir("target");
        disk.lock();
        let before = support::tree(&disk.root);
        let (_, said) = it.exits(1, &restore);
        assert!(said.contains("unlock it"), "{said}");
        assert_eq!(support::tree(&disk.root), before);

        disk.unlock();
        it.exits(0, &restore);
        assert_eq!(it.contents(target.to_str().unwrap()), records(1..=10));
        disk.lock();
        let readable = disk.files_with("record 7");
        assert!(readable.is_empty(), "{readable:?}");
    });
}

#[test]
fn a_plain_archive_of_an_encrypted_log_is_reported() {
    on_encrypting_disk("a_plain_archive_of_an_encrypted_log_is_reported", |disk| {
        let it = Fixture::local();
        let root = disk.root.to_str().unwrap();
        disk.encrypted_dir("safe");
        it.append(&format!("{root}/safe/log"), 1..=3);
        for (name, is_plain) in [("plain", true), ("safe/archive", false)] {
            let (_, said) = it.exits(
                0,
                &format!("run {root}/safe/log file://{root}/{name} --once --name a{is_plain}"),
            );
            assert_eq!(said.contains("left out: the encryption"), is_plain, "{said}");
        }
    });
}
