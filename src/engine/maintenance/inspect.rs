//! What `ringwal inspect` needs beyond the public methods. A writer may be active.

use std::cell::RefCell;
use std::path::PathBuf;

use crate::engine::maintenance::stats::{live_segments, or_gone};
use crate::engine::manifest::state_file::StateOnDisk;
use crate::engine::options::Builder;
use crate::engine::read::replay::Replayed;
use crate::engine::recovery::list;
use crate::engine::recovery::live::read_state;
use crate::error::{Corruption, Result};
use crate::io::Access;
use crate::segment::name::segments_among;
use crate::segment::seek::{Boundary, Seek, Shape, first_header};
use crate::seq::Seq;

impl Builder {
    /// The file and the offset at which a search of the headers finds the batch of record `seq`.
    /// Nothing is verified, and `None` does not prove that there is no such batch. Only for the
    /// command.
    ///
    /// # Errors
    ///
    /// As [`stats`](Self::stats).
    #[doc(hidden)]
    pub fn locate(self, seq: Seq) -> Result<Option<(PathBuf, u64)>> {
        let (storage, shard) = (self.options.storage(), self.options.shard);
        let names = list(&*storage)?;
        let StateOnDisk::Valid(state) = read_state(&*storage, shard, &names)? else {
            return Ok(None);
        };
        let live = live_segments(segments_among(shard, names), Some(state.current()));
        let (earlier, later) = live.split_at(live.partition_point(|it| it.0 <= seq.get()));
        let Some((first_seq, name)) = earlier.last() else { return Ok(None) };
        let Some(file) = or_gone(storage.open(name, Access::Read))? else { return Ok(None) };
        let Some(first) = first_header(&*file, *first_seq) else { return Ok(None) };
        let start = Boundary { offset: 0, seq: *first_seq };
        let end =
            Boundary { offset: file.bytes()?, seq: later.first().map_or(u64::MAX, |it| it.0) };
        let found = Seek::new(&*file, Shape::of(&first), start, end).record(seq.get());
        Ok(found.header.map(|_| (storage.dir().join(name), found.at.offset)))
    }

    /// Verifies the log, and in the same pass adds each record before any damage to a `T`. A scan
    /// that is repeated begins with a new one. Only for the command.
    ///
    /// # Errors
    ///
    /// As [`verify`](Self::verify).
    #[doc(hidden)]
    pub fn summarize<T: Default>(
        self,
        add: impl Fn(&mut T, Replayed<'_>),
    ) -> Result<(T, Option<Corruption>)> {
        let summary = RefCell::new(T::default());
        let reader = self.read_only_std(&mut || drop(summary.take()), &mut |record| {
            add(&mut summary.borrow_mut(), record);
            Ok(())
        })?;
        let damage = reader.recovery().and_then(|found| found.corruption.clone());
        Ok((summary.into_inner(), damage))
    }
}
