//! `cut DIR SEQ` calls `truncate_after`, which no command does.

#![allow(clippy::unwrap_used)]

fn main() {
    let args: Vec<String> = std::env::args().collect();
    let log = ringwal::Log::open(&args[1]).unwrap();
    log.truncate_after(ringwal::Seq::new(args[2].parse().unwrap())).unwrap();
    log.close().unwrap();
}
