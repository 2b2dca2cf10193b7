//! Finds the timeline that was current at the time of a restore.
//!
//! After a restore has gone back too far and taken over, the newest timeline has no records from
//! the time in between. A second restore to such a time would give the same records again.

use crate::entry::Header;
use crate::error::Result;
use crate::restore::Plan;
use crate::store::Archive;

impl Archive {
    /// Says so if an earlier timeline than that of `end` was current at `time`, unless that one
    /// gives the same records as `plan`.
    pub(crate) async fn name_earlier_timeline(
        &self,
        mut end: Header,
        floor: u64,
        time: u64,
        plan: Option<&Plan>,
    ) -> Result<()> {
        let selected = end.timeline;
        // The last record that the two timelines have in common.
        let mut common = end.last.seq();
        loop {
            let begin = self.begin_of(&end).await?;
            if self.has_begun_by(&begin, &end, floor, time).await? {
                break;
            }
            let Some(previous) = self.previous_end(&end, floor).await? else { break };
            common = common.min(begin.after.seq());
            end = previous;
        }
        let current = end.timeline;
        let is_same = plan.is_some_and(|plan| plan.last_seq < common || end.last.seq() == common);
        if current != selected && !is_same {
            self.notice(format_args!(
                "timeline {selected} had not begun at that time; to restore the log as it was \
                 then, pass --timeline {current}"
            ));
        }
        Ok(())
    }

    /// Whether the timeline from `begin` to `end` existed at `time`. Its log may have written
    /// records long before an archiver began it.
    async fn has_begun_by(
        &self,
        begin: &Header,
        end: &Header,
        floor: u64,
        time: u64,
    ) -> Result<bool> {
        if begin.timeline == 1 || begin.written_nanos <= time {
            return Ok(true);
        }
        let entries = begin.number.max(floor)..=end.number;
        let has_records = |it: &Header| Ok(it.last.seq() > begin.after.seq());
        let Some(entry) = self.first_where(entries, has_records).await? else { return Ok(false) };
        let (_, batches) = self.entry(entry.number).await?;
        let Some(first) = batches.iter().flat_map(|it| it.positions()).next() else {
            return Ok(false);
        };
        let by_wall = self.log_history(&entry).await?.wall_time_of(first.seq(), first.time_nanos());
        Ok(by_wall.map_or(first.time_nanos(), |(time, _)| time) <= time)
    }
}
