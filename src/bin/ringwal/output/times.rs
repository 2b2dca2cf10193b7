//! Starts at a time, and says why a selection by time may lack records, or have others.

use std::cell::Cell;
use std::cmp::Ordering;
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use indicatif::HumanDuration;
use ringwal::Seq;

use crate::output::stdio::say_also;
use crate::output::view::View;

/// Calls `start` with the first record that was written at or after `since`, or with the next one
/// to be written. Calls it again if a writer has overtaken the view meanwhile.
pub(crate) fn start_at_time<T>(
    view: &mut View,
    since: u64,
    mut start: impl FnMut(Seq) -> ringwal::Result<T>,
) -> ringwal::Result<T> {
    let time = SystemTime::UNIX_EPOCH + Duration::from_nanos(since);
    let started = loop {
        let started = view.reader.seq_at_time(time).and_then(&mut start);
        // The search skips what a writer has freed meanwhile, and the notice must know of it.
        if !view.restart_if_overtaken(view.recovery().first_seq)? {
            break started?;
        }
    };
    report_freed(view, since, Seq::FIRST);
    report_doubt(view, Seq::FIRST..=view.reader.end_seq(), [Some(since), None]);
    Ok(started)
}

/// Says so if the log may have freed records from `from` on that were written at `time`.
pub(crate) fn report_freed(view: &View, time: u64, from: Seq) {
    let first = view.recovery().first_seq;
    if first > from.max(Seq::FIRST) && !begins_before(view, time) {
        say_also(format_args!(
            "ringwal: the log begins at record {first}, so records of that time may have been \
             freed; a backup or an archive may still have them"
        ));
    }
}

/// Whether the first record proves that all freed ones were written before `time`.
fn begins_before(view: &View, time: u64) -> bool {
    let first = view.recovery().first_seq;
    let history = view.log().consumers().history().unwrap_or_default();
    // Records without a recorded clock, such as those of an import, can be in any order.
    let is_in_order = history.wall_time_of(first, 0).is_some();
    let earlier = view.reader.select_by_time(first..=first, |written, _| match written < time {
        true => Ordering::Equal,
        false => Ordering::Greater,
    });
    is_in_order && earlier.is_ok_and(|mut it| matches!(it.next(), Some(Ok(_))))
}

/// Names the records among `seqs` that may be on either side of one of the times `bounds`.
pub(crate) fn report_doubt(view: &View, seqs: RangeInclusive<Seq>, bounds: [Option<u64>; 2]) {
    let nanos_max = Cell::new(0);
    let in_doubt = |bound: u64| {
        let nanos_max = &nanos_max;
        let ranges = view.reader.select_by_time(seqs.clone(), move |_, possible| {
            let (earliest, latest) = possible.into_inner();
            if latest < bound {
                Ordering::Less
            } else if earliest < bound {
                nanos_max.update(|max: u64| max.max(latest - earliest));
                Ordering::Equal
            } else {
                Ordering::Greater
            }
        });
        // Reading the records reports whatever makes the log unreadable.
        ranges.into_iter().flatten().map_while(Result::ok)
    };
    let ranges = bounds.into_iter().flatten().flat_map(in_doubt).map(RangeInclusive::into_inner);
    if let Some((first, last)) = ranges.reduce(|all, it| (all.0.min(it.0), all.1.max(it.1))) {
        say_also(format_args!(
            "ringwal: records {first} to {last} may be selected wrongly: their times are uncertain \
             by {}, because the clock was set, or the machine was suspended or down; sequence \
             numbers need no clock",
            HumanDuration(Duration::from_nanos(nanos_max.get()))
        ));
    }
}
