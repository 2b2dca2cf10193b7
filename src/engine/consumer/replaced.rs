//! The consumers of a log that is being replaced.

use std::collections::BTreeMap;

use crate::engine::consumer::registry::Consumers;
use crate::error::Result;
use crate::io::LockGuard;

impl Consumers {
    /// Locks each consumer that is not in `held`, and adds it. Fails if one is open.
    pub(crate) fn lock_all(&self, held: &mut BTreeMap<String, Box<dyn LockGuard>>) -> Result<()> {
        for name in self.0.dir.names()? {
            if !held.contains_key(&name)
                && let Some(lock) = self.0.dir.lock_name(&name)?.into_lock()
            {
                held.insert(name, lock);
            }
        }
        Ok(())
    }
}
