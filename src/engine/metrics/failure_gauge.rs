//! The gauges of background work that keeps failing. They need the feature `metrics`.

use std::path::Path;

use crate::shard::ShardId;

/// Only the log of a state machine has this gauge.
#[cfg(any(test, feature = "machine"))]
pub(crate) const SNAPSHOT_GAUGE: (&str, &str) =
    ("ringwal_snapshot_failing", "1 from a state machine's failed snapshot until one succeeds.");

/// Only a store or streams with background compaction have this gauge.
pub(crate) const COMPACTION_GAUGE: (&str, &str) =
    ("ringwal_compaction_failing", "1 from a failed compaction until one succeeds or none is due.");

/// Shows whether a log's background work is failing. It becomes 0 when it is dropped, so that the
/// alert ends for a log that is not opened again.
#[derive(Debug)]
pub(crate) struct FailureGauge {
    #[cfg(feature = "metrics")]
    gauge: ::metrics::Gauge,
}

#[cfg_attr(not(feature = "metrics"), allow(unused_variables, reason = "nothing is exported"))]
impl FailureGauge {
    /// Registers the gauge for one log, and clears what an earlier open has left in it.
    pub(crate) fn new(
        definition: (&'static str, &'static str),
        dir: &Path,
        shard: ShardId,
    ) -> Self {
        let gauge = FailureGauge {
            #[cfg(feature = "metrics")]
            gauge: {
                let (name, meaning) = definition;
                ::metrics::describe_gauge!(name, meaning);
                ::metrics::gauge!(name, &super::export::labels(dir, shard))
            },
        };
        gauge.set(false);
        gauge
    }

    pub(crate) fn set(&self, is_failing: bool) {
        #[cfg(feature = "metrics")]
        crate::wakers::run_callback(|| self.gauge.set(u8::from(is_failing)));
    }
}

impl Drop for FailureGauge {
    fn drop(&mut self) {
        self.set(false);
    }
}
