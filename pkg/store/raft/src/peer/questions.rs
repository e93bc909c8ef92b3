//! Asks a peer one question after another on a stream that stays open.
//!
//! Nearly every request to the API needs one such question, and a call of its own costs far more than a message.

use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use futures::{FutureExt as _, Stream, StreamExt as _};
use parking_lot::Mutex;
use tonic::{Status, Streaming};

/// A stream of questions `Q` with the stream of their answers.
pub(crate) struct QuestionStream<Q, S> {
    /// Streams without an open question; at most one for each concurrent caller.
    idle: Mutex<Vec<OpenStream<Q, S>>>,
}

/// A [`QuestionStream`] over gRPC.
pub(crate) type PeerQuestions<Q, A> = QuestionStream<Q, Streaming<A>>;

/// A stream that one caller owns. Dropping it closes the stream.
pub(super) struct OpenStream<Q, S> {
    pub(super) questions: UnboundedSender<Q>,
    pub(super) answers: S,
}

impl<Q, S> Default for QuestionStream<Q, S> {
    fn default() -> Self {
        Self { idle: Mutex::default() }
    }
}

impl<Q: Clone, A, S: Stream<Item = Result<A, Status>> + Unpin> QuestionStream<Q, S> {
    /// Asks a question that does no harm if it arrives twice. `open` starts a new stream with the given questions.
    ///
    /// The call owns the stream until it has the answer. So a caller that gives up closes the stream, and the late
    /// answer cannot pass for that of a later question.
    pub(crate) async fn ask<F>(&self, question: Q, open: impl FnOnce(UnboundedReceiver<Q>) -> F) -> Result<A, Status>
    where
        F: Future<Output = Result<S, Status>>,
    {
        // The stream may have broken while it was idle. If the peer refuses, it says so again on a new one.
        if let Some(stream) = self.take()
            && stream.questions.unbounded_send(question.clone()).is_ok()
            && let Ok(answer) = self.answer_on(stream).await
        {
            return Ok(answer);
        }
        let (questions, asked) = unbounded();
        // Cannot fail, because the receiver is here.
        let _ = questions.unbounded_send(question);
        let answers = open(asked).await?;
        self.answer_on(OpenStream { questions, answers }).await
    }

    /// A stream for a question that must not arrive twice. The peer has accepted it, and it is not known to be broken.
    pub(super) async fn reserve<F>(
        &self,
        open: impl FnOnce(UnboundedReceiver<Q>) -> F,
    ) -> Result<OpenStream<Q, S>, Status>
    where
        F: Future<Output = Result<S, Status>>,
    {
        while let Some(mut stream) = self.take() {
            // Nothing arrives on an idle stream but its end.
            if stream.answers.next().now_or_never().is_none() {
                return Ok(stream);
            }
        }

        let (questions, asked) = unbounded();
        let answers = open(asked).await?;
        Ok(OpenStream { questions, answers })
    }

    /// Keeps a stream for the next caller. All its answers must have been read.
    pub(super) fn release(&self, stream: OpenStream<Q, S>) {
        self.idle.lock().push(stream);
    }

    fn take(&self) -> Option<OpenStream<Q, S>> {
        self.idle.lock().pop()
    }

    async fn answer_on(&self, mut stream: OpenStream<Q, S>) -> Result<A, Status> {
        let answer = stream.answers.next().await.ok_or_else(|| Status::unavailable("the stream has ended"))??;
        self.release(stream);
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::{Ready, ready};

    use futures::stream::BoxStream;

    use super::*;

    type Answers = BoxStream<'static, Result<u32, Status>>;

    /// A peer that repeats each question, after a moment. It ends a stream after `limit` answers.
    fn echo(opened: &Cell<u32>, limit: usize) -> impl FnOnce(UnboundedReceiver<u32>) -> Ready<Result<Answers, Status>> {
        move |questions| {
            opened.set(opened.get() + 1);
            let answers = questions.take(limit).then(|question| tokio::task::yield_now().map(move |()| Ok(question)));
            ready(Ok(answers.boxed()))
        }
    }

    #[tokio::test]
    async fn questions_share_a_stream_until_it_breaks() {
        let stream = QuestionStream::default();
        let opened = Cell::new(0);
        for question in 0..6 {
            assert_eq!(stream.ask(question, echo(&opened, 3)).await.unwrap(), question);
        }
        assert_eq!(opened.get(), 2);
    }

    #[tokio::test]
    async fn a_stream_that_ended_while_idle_is_not_reserved() {
        let streams = QuestionStream::default();
        let opened = Cell::new(0);
        for question in 0..4 {
            let mut stream = streams.reserve(echo(&opened, 2)).await.unwrap();
            stream.questions.unbounded_send(question).unwrap();
            assert_eq!(stream.answers.next().await.unwrap().unwrap(), question);
            streams.release(stream);
        }
        assert_eq!(opened.get(), 2);
    }

    #[tokio::test]
    async fn a_late_answer_never_goes_to_the_next_question() {
        let stream = QuestionStream::default();
        let opened = Cell::new(0);
        stream.ask(1, echo(&opened, 9)).await.unwrap();
        assert!(stream.ask(2, echo(&opened, 9)).now_or_never().is_none());
        assert_eq!(stream.ask(3, echo(&opened, 9)).await.unwrap(), 3);
    }
}
