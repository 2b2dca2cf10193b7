//! How a session went, and how long to wait before the next.

use std::time::Duration;

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// A session that has worked for this long resets the backoff.
const WORKED_MIN: Duration = Duration::from_secs(1);
/// The exit code of ssh for its own errors, such as a refused login.
pub(super) const SSH_FAILED: i32 = 255;

/// How a session went, apart from its error.
#[derive(Default)]
pub(super) struct Attempt {
    /// The time for which the session worked; `None` if no update arrived.
    pub(super) worked: Option<Duration>,
    /// The exit code of the command.
    pub(super) code: Option<i32>,
    /// The length of a pause of this process, shortly before the end.
    pub(super) pause: Option<Duration>,
}

impl Attempt {
    pub(super) fn is_login_failure(&self) -> bool {
        self.code == Some(SSH_FAILED) && self.worked.is_none()
    }

    /// The time until the next attempt, if `last` was waited before this one.
    pub(super) fn next_delay(&self, last: Duration) -> Duration {
        match self.worked {
            // sshd blocks an address after a few failed logins in quick succession.
            _ if self.is_login_failure() => BACKOFF_MAX,
            // An update alone is not enough: the same fault may follow the first one each time.
            Some(worked) if worked >= WORKED_MIN => BACKOFF_MIN,
            _ => (2 * last).clamp(BACKOFF_MIN, BACKOFF_MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_until_a_session_has_worked_for_a_while() {
        let delays = |code, worked| {
            let attempt = Attempt { code: Some(code), worked, pause: None };
            [0, 100, 6400].map(|last| attempt.next_delay(Duration::from_millis(last)).as_millis())
        };
        assert_eq!(delays(1, None), [100, 200, 10_000]);
        assert_eq!(delays(SSH_FAILED, Some(Duration::ZERO)), [100, 200, 10_000]);
        assert_eq!(delays(SSH_FAILED, Some(WORKED_MIN)), [100; 3]);
        assert_eq!(delays(SSH_FAILED, None), [10_000; 3]);
    }
}
