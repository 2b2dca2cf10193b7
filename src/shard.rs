//! Shards: several independent logs in one directory.

use std::fmt;

/// Identifies one of several independent logs in a directory.
///
/// Each shard has its own segments, state and locks. The default is [`ShardId::SINGLE`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId(pub u16);

impl ShardId {
    /// The shard of a log that is alone in its directory.
    pub const SINGLE: ShardId = ShardId(0);

    /// The shard with this number; 0 is [`ShardId::SINGLE`].
    pub const fn new(number: u16) -> ShardId {
        ShardId(number)
    }

    /// The number.
    pub const fn get(self) -> u16 {
        self.0
    }

    /// The only shard to which a file with this name can belong. See `segment::name`.
    pub(crate) fn of_file(name: &str) -> ShardId {
        match name.strip_prefix('s').and_then(|rest| rest.split_once('-')) {
            Some((number, _)) => number.parse().map(ShardId).unwrap_or(ShardId::SINGLE),
            None => ShardId::SINGLE,
        }
    }
}

impl From<u16> for ShardId {
    fn from(number: u16) -> ShardId {
        ShardId(number)
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
