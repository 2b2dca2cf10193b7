//! The epochs by which a cursor or a bookmark is compared with a log.

use crate::format::history::EpochLink;
use crate::seq::Seq;

pub(super) const LINKS_MAX: usize = 24;

/// The newest epochs of a history that contained a cursor's record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trail {
    links: [EpochLink; LINKS_MAX],
    len: usize,
    branch: Branch,
}

/// What is known about a cursor's record, beyond the epochs of its trail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Branch {
    /// Nothing: the epochs decide.
    #[default]
    Traced,
    /// It is in a new log, whose history does not exist yet. This is never stored.
    New,
    /// A new log has the cursor's records only up to `after`, which is [`Seq::NONE`] if the two
    /// could not be compared.
    Parted { after: Seq },
}

impl Branch {
    /// The most epochs of a trail. A stored parting takes the place of one.
    pub(crate) fn links_max(self) -> usize {
        LINKS_MAX - usize::from(matches!(self, Branch::Parted { .. }))
    }
}

impl Trail {
    pub(crate) fn of(links: &[EpochLink]) -> Trail {
        Trail::on(Branch::Traced, links)
    }

    pub(crate) fn on(branch: Branch, links: &[EpochLink]) -> Trail {
        let len = links.len().min(branch.links_max());
        let mut trail = Trail { len, branch, ..Trail::default() };
        trail.links[..len].copy_from_slice(&links[links.len() - len..]);
        trail
    }

    pub(crate) fn links(&self) -> &[EpochLink] {
        &self.links[..self.len]
    }

    pub(crate) fn branch(&self) -> Branch {
        self.branch
    }

    /// Whether the cursor's record was in the log during the epoch `id`, and no later one is known.
    pub(crate) fn ends_in(&self, id: u64) -> bool {
        self.branch == Branch::Traced && self.links().last().is_some_and(|link| link.id == id)
    }
}
