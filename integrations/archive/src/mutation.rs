//! Deliberate bugs, which `scripts/mutations.sh` switches on. A normal build has none of them.

/// Whether the bug of this name is switched on.
pub(crate) fn mutated(name: &str) -> bool {
    cfg!(ringwal_mutations) && std::env::var("RINGWAL_MUTATION").is_ok_and(|on| on == name)
}
