//! A reader's view of the segments, and of truncations since it started.

use std::sync::Arc;

use crate::engine::catalog::state_watch::StateWatch;
use crate::engine::commit::committer::Shared;
use crate::engine::for_readers::truncations::CutMark;
use crate::engine::recovery::SegmentInfo;
use crate::format::State;
use crate::seq::Seq;

/// The source of a reader's segments.
#[derive(Clone)]
pub(crate) enum Segments {
    /// The segments that recovery found, and a watch for later truncations.
    Fixed(Arc<[SegmentInfo]>, Option<Arc<StateWatch>>),
    /// The segments of a log that is open in this process.
    Live(Arc<Shared>),
}

impl Segments {
    /// The segment that contains `seq`, and an upper bound on its last sequence number.
    pub(crate) fn find(&self, seq: Seq) -> Option<(SegmentInfo, Seq)> {
        let find = |segments: &[SegmentInfo]| {
            let at = segments.partition_point(|s| s.first_seq <= seq).checked_sub(1)?;
            let segment = segments[at].clone();
            let next = segments.get(at + 1).map(|next| next.first_seq.prev());
            let own = Some(segment.last_seq).filter(|&last| last != Seq::NONE);
            let last = own.or(next).unwrap_or(Seq::new(u64::MAX));
            Some((segment, last))
        };
        match self {
            Segments::Fixed(segments, _) => find(segments),
            Segments::Live(shared) => find(&shared.segments()),
        }
    }

    /// Whether a segment begins at `first_seq`.
    pub(crate) fn contains(&self, first_seq: Seq) -> bool {
        self.find(first_seq).is_some_and(|(found, _)| found.first_seq == first_seq)
    }

    /// The current position in the history of tail truncations. A reader records it when it starts.
    pub(crate) fn mark(&self) -> CutMark {
        match self {
            Segments::Fixed(..) => CutMark::default(),
            Segments::Live(shared) => shared.truncations.mark(),
        }
    }

    /// The last record that survives all tail truncations since `mark`.
    #[inline]
    pub(crate) fn left_since(&self, mark: CutMark) -> Seq {
        let left = match self {
            Segments::Fixed(..) => None,
            Segments::Live(shared) => shared.truncations.left_since(mark),
        };
        Seq::new(left.unwrap_or(u64::MAX))
    }

    /// The `state` of a log that another process may be writing, if there is one.
    pub(crate) fn state(&self) -> Option<State> {
        match self {
            Segments::Fixed(_, Some(watch)) => watch.state().ok().map(|(state, _)| state),
            _ => None,
        }
    }

    /// The first record of the oldest segment that begins after `seq`.
    pub(crate) fn start_after(&self, seq: Seq) -> Option<Seq> {
        let find = |all: &[SegmentInfo]| all.iter().map(|it| it.first_seq).find(|it| *it > seq);
        match self {
            Segments::Fixed(segments, _) => find(segments),
            Segments::Live(shared) => find(&shared.segments()),
        }
    }

    pub(crate) fn first_seq(&self) -> Seq {
        let first = |segments: &[SegmentInfo]| segments.first().map(|s| s.first_seq);
        match self {
            Segments::Fixed(segments, _) => first(segments).unwrap_or(Seq::FIRST),
            Segments::Live(shared) => {
                let first = first(&shared.segments());
                first.unwrap_or_else(|| Seq::new(shared.watermarks.durable()).next())
            }
        }
    }
}
