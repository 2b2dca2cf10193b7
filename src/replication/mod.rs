//! Log shipping and shards.

pub use crate::engine::batches::Batches;
pub use crate::engine::consumer::feed::{Feed, Update};
pub use crate::engine::copy::replica::Replica;
pub use crate::engine::manifest::summary::{LogIdentity, RetentionPoint};
pub use crate::shard::ShardId;
