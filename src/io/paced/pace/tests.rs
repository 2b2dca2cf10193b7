use super::*;

/// Reads 10,000 pieces from a disk with `latency` and a bandwidth of `disk_rate`, while the log
/// grows at `log_rate`. Returns the reader's rate.
fn read(pace: &mut Pace, latency: f64, disk_rate: f64, log_rate: f64) -> f64 {
    read_seeing_steps(pace, latency, disk_rate, log_rate, 1)
}

/// Like [`read`], if the log's growth shows only in multiples of `step_bytes`.
fn read_seeing_steps(
    pace: &mut Pace,
    latency: f64,
    disk_rate: f64,
    log_rate: f64,
    step_bytes: u64,
) -> f64 {
    let (mut seconds, mut total) = (0.0, 0);
    let (before, commit_time) = (pace.written_bytes.unwrap_or(0), pace.commit_time);
    for _ in 0..10_000 {
        let bytes = pace.piece_bytes().unwrap_or(4 * PIECE_BYTES_MAX);
        let took = latency + bytes as f64 / disk_rate;
        pace.count_piece(Duration::from_secs_f64(took), true);
        seconds += took;
        total += bytes;
        let grown = (seconds * log_rate) as u64 / step_bytes * step_bytes;
        pace.count_bytes(bytes, || Progress { written_bytes: before + grown, commit_time });
    }
    total as f64 / seconds
}

#[test]
fn pieces_are_small_on_a_limited_volume_and_large_on_a_fast_disk() {
    let mut pace = Pace::new(true);
    read(&mut pace, 1e-4, 3e9, 6e6);
    assert!(pace.usual_bytes().unwrap() > 2 << 20);
    read(&mut pace, 1e-3, 125e6, 6e6);
    assert!(pace.usual_bytes().unwrap() < 512 << 10);
}

#[test]
fn pieces_are_large_if_each_waits_behind_a_flush() {
    let commit_time = Duration::from_millis(8);
    let mut pace = Pace::new(false);
    pace.count_bytes(0, || Progress { written_bytes: 0, commit_time });
    // This one has slipped in between two flushes.
    pace.count_piece(Duration::from_micros(100), true);
    read(&mut pace, 4e-3, 2e9, 6e6);
    assert_eq!(pace.usual_bytes(), Some(PIECE_BYTES_MAX));
}

#[test]
fn pieces_stay_small_if_a_fast_commit_follows_a_bulk_load() {
    let mut pace = Pace::new(true);
    let mut commit_time = Duration::from_millis(60);
    let mut total = 0;
    while total < ROUND_BYTES {
        let bytes = pace.piece_bytes().unwrap();
        assert!(bytes <= LOOK_BYTES, "after {total} bytes");
        pace.count_bytes(bytes, || Progress { written_bytes: 0, commit_time });
        pace.count_piece(Duration::from_secs_f64(1e-3 + bytes as f64 / 125e6), true);
        commit_time = Duration::from_millis(2);
        total += bytes;
    }
}

#[test]
fn a_tail_gains_on_the_log_if_the_disk_allows_it() {
    for latency in [1e-4, 1e-3, 1e-2] {
        for log_rate in [1e6, 50e6, 80e6, 90e6] {
            for step_bytes in [1, 64 << 20] {
                let rate =
                    read_seeing_steps(&mut Pace::new(true), latency, 100e6, log_rate, step_bytes);
                assert!(rate > log_rate, "{latency} s, {step_bytes}: {rate}, not {log_rate}");
            }
        }
    }
}

#[test]
fn a_tail_is_not_paced_while_it_falls_behind() {
    let mut pace = Pace::new(true);
    read(&mut pace, 1e-3, 100e6, 110e6);
    assert_eq!(pace.usual_bytes(), None);
    read(&mut pace, 1e-3, 100e6, 6e6);
    assert!(pace.usual_bytes().unwrap() < 512 << 10);
}

#[test]
fn a_reader_with_a_fixed_end_stays_paced_while_the_log_outgrows_it() {
    let mut pace = Pace::new(false);
    read(&mut pace, 1e-3, 100e6, 110e6);
    assert!(pace.usual_bytes().unwrap() < 512 << 10);
}

#[test]
fn an_outage_of_the_sink_leaves_the_pieces_small() {
    for was_awaited in [false, true] {
        let mut pace = Pace::new(true);
        read(&mut pace, 1e-3, 125e6, 6e6);
        pace.count_piece(Duration::from_secs(3600), was_awaited);
        let writer = Progress { written_bytes: 1 << 40, ..Progress::default() };
        pace.count_bytes(ROUND_BYTES, || writer);
        assert!(pace.usual_bytes().unwrap() < 1 << 20);
    }
}

/// A volume that limits its requests, of up to 256 KiB, and its bytes. Each limit allows a burst.
struct Volume {
    latency: f64,
    requests_rate: f64,
    bytes_rate: f64,
    burst: f64,
    /// When each limit has paid for the transfers so far.
    paid_at: [f64; 2],
}

impl Volume {
    fn gp3() -> Volume {
        let paid_at = [f64::MIN; 2];
        Volume { latency: 1e-3, requests_rate: 3000.0, bytes_rate: 125e6, burst: 0.0, paid_at }
    }

    /// When a transfer that is requested `now` completes.
    fn transfer(&mut self, now: f64, bytes: u64) -> f64 {
        let requests = bytes.div_ceil(256 << 10) as f64;
        let costs = [requests / self.requests_rate, bytes as f64 / self.bytes_rate];
        for (paid_at, cost) in self.paid_at.iter_mut().zip(costs) {
            *paid_at = paid_at.max(now - self.burst) + cost;
        }
        now.max(self.paid_at[0]).max(self.paid_at[1]) + self.latency
    }

    /// Lets `jobs` read `total` bytes, beside a service that commits whatever has arrived at
    /// `log_rate` during its last commit. Returns their rate and their largest piece.
    fn share(&mut self, jobs: usize, log_rate: f64, total: u64) -> (f64, u64) {
        let mut paces = Vec::from_iter((0..jobs).map(|_| Pace::new(false)));
        let mut ready_at = vec![0.0_f64; jobs];
        let (mut sealed_at, mut committed_at) = (0.0, 0.0);
        let (mut done, mut largest, mut now) = (0, 0, 0.0);
        while done < total {
            let job = (0..jobs).min_by(|a, b| ready_at[*a].total_cmp(&ready_at[*b])).unwrap();
            now = ready_at[job];
            while log_rate > 0.0 && committed_at <= now {
                let bytes = ((committed_at - sealed_at) * log_rate) as u64;
                sealed_at = committed_at;
                committed_at = self.transfer(sealed_at, bytes.max(4096));
            }
            let bytes = paces[job].piece_bytes().unwrap();
            ready_at[job] = self.transfer(now, bytes);
            paces[job].count_piece(Duration::from_secs_f64(ready_at[job] - now), true);
            done += bytes;
            largest = largest.max(bytes);
        }
        (done as f64 / now, largest)
    }
}

#[test]
fn pieces_stay_small_over_20_gib_of_a_steady_volume() {
    for log_rate in [0.0, 10e6, 50e6, 100e6] {
        let (_, largest) = Volume::gp3().share(1, log_rate, 20 << 30);
        assert!(largest < 512 << 10, "beside {log_rate}: {largest}");
    }
}

#[test]
fn jobs_that_wait_behind_each_other_do_not_enlarge_their_pieces() {
    for log_rate in [0.0, 10e6, 50e6] {
        for jobs in [2, 3] {
            let (_, largest) = Volume::gp3().share(jobs, log_rate, 20 << 30);
            assert!(largest < 1 << 20, "{jobs} beside {log_rate}: {largest}");
        }
    }
}

#[test]
fn a_reader_keeps_its_speed_once_the_burst_of_requests_is_used_up() {
    for (requests_rate, burst) in [(500.0, 0.1), (500.0, 0.01), (250.0, 0.1), (250.0, 1.0)] {
        let mut volume =
            Volume { latency: 1e-4, requests_rate, bytes_rate: 100e6, burst, ..Volume::gp3() };
        let (rate, _) = volume.share(1, 0.0, 1 << 30);
        let limit = volume.bytes_rate.min(requests_rate * f64::from(256 << 10));
        assert!(rate > limit / 1.5, "{requests_rate} a second, {burst} s: {rate}");
    }
}

#[test]
fn pieces_follow_a_disk_that_becomes_slower_and_faster() {
    let mut pace = Pace::new(false);
    // The fastest commit is from the time when the disk was fast, too.
    let commit_time = Duration::from_micros(200);
    pace.count_bytes(0, || Progress { written_bytes: 0, commit_time });
    read(&mut pace, 1e-4, 2e9, 6e6);
    assert!(read(&mut pace, 4e-3, 2e9, 6e6) > 300e6);
    read(&mut pace, 1e-4, 125e6, 6e6);
    assert!(pace.usual_bytes().unwrap() < 256 << 10);
}
