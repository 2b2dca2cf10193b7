//! Reads past the page cache: on file systems that serve some direct reads from it, and their
//! memory.

use std::ffi::OsStr;
use std::os::unix::fs::FileExt;

use ringwal::io::{Access, StdStorage, Storage};
use support::rng::Rng;

use super::*;
use crate::page_cache::remount;
use crate::read_ahead::status;

const BTRFS: &str = "truncate -s 64M \"$IMAGE\" && mkfs.btrfs -q --mixed \"$IMAGE\"";

/// The offsets of `mark` in the disk's image.
fn find(image: &OsStr, mark: &[u8]) -> Vec<u64> {
    let mut grep = Command::new("grep");
    grep.env("LC_ALL", "C").args(["-abFo", str::from_utf8(mark).unwrap()]).arg(image);
    let found = String::from_utf8(grep.output().unwrap().stdout).unwrap();
    assert!(!found.is_empty(), "the record is not in the image");
    found.lines().map(|line| line.split(':').next().unwrap().parse().unwrap()).collect()
}

fn overwrite(image: &OsStr, offsets: &[u64], bytes: &[u8]) {
    let image = fs::File::options().write(true).open(image).unwrap();
    for &offset in offsets {
        image.write_all_at(bytes, offset).unwrap();
    }
}

/// Damages a cached log on the disk. Every check, each kind of open and a small read must notice.
fn damage_is_found(dir: &Path, options: &str, is_mapped: bool) {
    remount(options);
    // The larger segment is read ahead, and its damage lies in a later piece.
    for (seed, before_bytes) in [(1, 100), (2, 5 << 20)] {
        let dir = dir.with_extension(seed.to_string());
        let builder = || Log::builder(&dir).spare_segments(0).segment_bytes(8 << 20);
        // LZO stores random letters as they are.
        let mut rng = Rng::new(seed);
        let mark: Vec<u8> = (0..32).map(|_| b'a' + rng.below(26) as u8).collect();
        let log = builder().open().unwrap();
        log.append([&vec![7; before_bytes], &mark[..], &vec![7; 600_000]].concat()).unwrap();
        log.close().unwrap();
        drop(log);
        let segment = &segments(&dir)[0];
        let image = std::env::var_os("IMAGE").unwrap();
        for check in ["verify", "repair", "scrub", "open", "fast open", "range"] {
            // This also empties the journal, which keeps its pages in the cache.
            remount(options);
            let bytes = fs::read(segment).unwrap().len();
            let _mapping = is_mapped.then(|| resource::Mapping::new(segment, bytes));
            let cached_pages = resource::cached_pages(segment).unwrap_or(0);
            let offsets = find(&image, &mark);
            overwrite(&image, &offsets, b"????");
            let outcome = match check {
                "verify" => builder().verify().map(|found| found.corruption.is_some()),
                "repair" => builder().begin_repair(false, &|_, _| ()).map(|it| it.lost().is_some()),
                "scrub" => {
                    builder().scrub(u64::MAX, |_| ()).map(|found| found.corruption.is_some())
                }
                "range" => {
                    let name = segment.file_name().unwrap().to_str().unwrap();
                    let file = StdStorage::new(&dir).open(name, Access::Read).unwrap();
                    let mut found = [0; 4];
                    let read = file.read_uncached_at(&mut found, 64 + 8 + before_bytes as u64);
                    read.map(|_| found == *b"????")
                }
                _ => builder().fast_open(check == "fast open").open().map(|_| false),
            };
            // btrfs has checksums of its own, and fails the read.
            let is_found =
                matches!(outcome, Ok(true) | Err(Error::Corrupt(_) | Error::Io { op: "read", .. }));
            assert!(is_found, "{check} of {bytes} bytes: {outcome:?}");
            if ["verify", "repair", "scrub"].contains(&check) && options == "loop" {
                let pages = resource::cached_pages(segment).unwrap_or(u64::MAX);
                // The kernel may reclaim some pages at any time. An eviction takes the whole file.
                let pages_min = cached_pages / 10 * 9;
                assert!(pages >= pages_min, "{check} has left {pages} of {cached_pages} pages");
            }
            overwrite(&image, &offsets, &mark);
        }
    }
}

fn on_disk(test: &str, make: &str, options: &str, is_mapped: bool) {
    match subprocess::own_dir() {
        Some(parent) => damage_is_found(&parent.join("log"), options, is_mapped),
        None => {
            // glibc then gives each large buffer pages that have never been touched.
            let fresh_pages = [("MALLOC_MMAP_THRESHOLD_", "65536")];
            subprocess::run(test, &tempfile::tempdir().unwrap(), Some(make), &fresh_pages);
        }
    }
}

#[test]
fn mapped_pages_hide_no_damage_on_btrfs() {
    on_disk("mapped_pages_hide_no_damage_on_btrfs", BTRFS, "loop", true);
}

#[test]
fn a_check_reads_the_disk_and_keeps_the_cache_on_btrfs() {
    on_disk("a_check_reads_the_disk_and_keeps_the_cache_on_btrfs", BTRFS, "loop", false);
}

#[test]
fn the_cache_hides_no_damage_on_compressed_btrfs() {
    let test = "the_cache_hides_no_damage_on_compressed_btrfs";
    on_disk(test, BTRFS, "loop,compress-force=lzo", false);
}

#[test]
fn the_cache_hides_no_damage_on_ext4_with_a_data_journal() {
    let test = "the_cache_hides_no_damage_on_ext4_with_a_data_journal";
    on_disk(test, "mkfs.ext4 -q -b 4096 \"$IMAGE\" 40M", "loop,data=journal", false);
}

#[test]
fn a_fast_open_has_a_large_batch_in_memory_only_once() {
    const BYTES: usize = 40 << 20;
    let builder = |dir: &Path| Log::builder(dir).record_bytes_max(BYTES).spare_segments(0);
    let Some(dir) = subprocess::own_dir() else {
        let dir = tempfile::tempdir().unwrap();
        builder(dir.path()).open().unwrap().append(vec![1; BYTES]).unwrap();
        return subprocess::run(
            "a_fast_open_has_a_large_batch_in_memory_only_once",
            &dir,
            None,
            &[],
        );
    };
    let before = status("VmHWM:");
    assert_eq!(builder(&dir).fast_open(true).open().unwrap().durable_seq(), Seq::FIRST);
    let bytes = (status("VmHWM:") - before) << 10;
    assert!(bytes < BYTES as u64 * 7 / 4, "{bytes} bytes");
}
