//! [`CommandCommit`], the ticket of a submitted command.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use crate::Result;
use crate::machine::confirm::{Confirmer, Mark};
use crate::wakers::may_block;

/// The ticket of a command that has been applied. It yields the reply once the command is durable,
/// and confirmed by the [follower](super::DurableBuilder::follower) if there is one.
///
/// Block on it with [`wait`](Self::wait), or `.await` it. Dropping it does not cancel the command.
/// When a ticket succeeds, all earlier commands are as safe as its own.
#[must_use = "the command is acknowledged only when its ticket is waited for"]
pub struct CommandCommit<R> {
    /// `None` once the future has returned it.
    reply: Option<R>,
    mark: Mark,
    confirmer: Arc<Confirmer>,
    waiting: Option<Pin<Box<dyn Future<Output = Result<()>> + Send + Sync>>>,
}

impl<R> CommandCommit<R> {
    pub(super) fn new(reply: R, mark: Mark, confirmer: Arc<Confirmer>) -> CommandCommit<R> {
        CommandCommit { reply: Some(reply), mark, confirmer, waiting: None }
    }

    /// Blocks until the reply may be shown, and returns it.
    ///
    /// # Errors
    ///
    /// Those errors of [`Durable::execute`](super::Durable::execute) after which the command may be
    /// in the log.
    pub fn wait(mut self) -> Result<R> {
        may_block()?;
        self.confirmer.wait(&self.mark)?;
        Ok(self.take_reply())
    }

    fn take_reply(&mut self) -> R {
        self.reply.take().expect("a future is not used after it has completed")
    }
}

// The reply is never pinned.
impl<R> Unpin for CommandCommit<R> {}

impl<R> Future for CommandCommit<R> {
    type Output = Result<R>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<R>> {
        let ticket = self.get_mut();
        let waiting = ticket.waiting.get_or_insert_with(|| {
            let confirmer = Arc::clone(&ticket.confirmer);
            let mark = ticket.mark.clone();
            Box::pin(async move { confirmer.wait_async(mark).await })
        });
        ready!(waiting.as_mut().poll(context))?;
        Poll::Ready(Ok(ticket.take_reply()))
    }
}

impl<R> fmt::Debug for CommandCommit<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CommandCommit").finish_non_exhaustive()
    }
}
