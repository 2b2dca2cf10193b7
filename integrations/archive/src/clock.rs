//! Checks the clocks of machines against the store's own.

use std::time::Duration;

use bytes::Bytes;

use crate::begin::wall_nanos;
use crate::error::{Error, Result};
use crate::request::{Archive, stored_nanos};
use crate::store::CLOCK;

/// Two clocks contradict each other if they differ by more than this.
pub(crate) const SKEW_NANOS: u64 = 60 * 1_000_000_000;

/// By how much `later` is after `earlier`, if that contradicts their being the same time.
pub(crate) fn skew(earlier: u64, later: u64) -> Option<Duration> {
    let nanos = later.checked_sub(earlier).filter(|&nanos| nanos > SKEW_NANOS)?;
    Some(Duration::from_secs(nanos / 1_000_000_000))
}

impl Archive {
    /// The time by this machine's clock, or by the store's if that is earlier. A store shows its
    /// clock only in the times of objects, so this creates one.
    pub(crate) async fn earliest_now(&self) -> Result<u64> {
        let path = self.path(CLOCK, getrandom::u64().unwrap_or_else(|_| wall_nanos()));
        let own = wall_nanos();
        self.create(&path, Bytes::new()).await?;
        let found = self.head(&path).await?;
        // A retention rule may protect young objects and still allow a prune.
        let _deleted = self.delete([path]).await;
        let lost = || Error::store("read from", "an object that was just created is missing");
        let store = stored_nanos(&found.ok_or_else(lost)?);
        if let Some(skew) = skew(store, own) {
            self.notice(format_args!(
                "this machine's clock is {skew:?} ahead of the store's, so the store's is used; \
                 set the clock"
            ));
        }
        Ok(own.min(store))
    }
}
