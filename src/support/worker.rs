//! A worker thread, for jobs that would block an event loop.

use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

use crossbeam::channel::{Receiver, Sender, unbounded};
use mio::Waker;

use crate::base::types::NodeId;

/// A thread that turns jobs into results, and wakes its owner's event loop for each result. Most
/// servers never need it, so the owner starts it with the first job.
pub(crate) struct Worker<Job, Output> {
    /// The server and the purpose name the thread, as in `S1 audits`.
    server: Option<NodeId>,
    purpose: &'static str,
    waker: Option<Arc<Waker>>,
    thread: Option<(Sender<Job>, JoinHandle<()>)>,
    result_sender: Sender<Output>,
    results: Receiver<Output>,
}

/// The worker thread's end of the queue of results.
pub(crate) struct ResultSender<Output> {
    sender: Sender<Output>,
    waker: Option<Arc<Waker>>,
}

impl<Output> ResultSender<Output> {
    pub(crate) fn send(&self, result: Output) {
        // These fail only if the event loop has ended.
        let _ = self.sender.send(result);
        if let Some(waker) = &self.waker {
            let _ = waker.wake();
        }
    }
}

impl<Job: Send + 'static, Output: Send + 'static> Worker<Job, Output> {
    /// Creates a worker without starting its thread. An owner without a waker has to poll for
    /// results.
    pub(crate) fn new(
        server: Option<NodeId>,
        purpose: &'static str,
        waker: impl Into<Option<Arc<Waker>>>,
    ) -> Self {
        let (result_sender, results) = unbounded();
        Worker { server, purpose, waker: waker.into(), thread: None, result_sender, results }
    }

    /// Starts the thread unless it runs already. `run` must return once the job queue is closed.
    ///
    /// # Errors
    ///
    /// The thread cannot be created.
    pub(crate) fn ensure_started(
        &mut self,
        run: impl FnOnce(&Receiver<Job>, &ResultSender<Output>) + Send + 'static,
    ) -> io::Result<()> {
        if self.thread.is_none() {
            let (job_sender, jobs) = unbounded();
            let results = ResultSender { sender: self.result_sender.clone(), waker: self.waker.clone() };
            let name = self.server.map_or(self.purpose.into(), |server| format!("{server} {}", self.purpose));
            self.thread = Some((job_sender, Builder::new().name(name).spawn(move || run(&jobs, &results))?));
        }
        Ok(())
    }

    /// The number of jobs that the thread has not taken yet.
    pub(crate) fn queued(&self) -> usize {
        self.thread.as_ref().map_or(0, |(jobs, _)| jobs.len())
    }

    /// Queues a job. Returns `false` if the thread has not been started or has panicked.
    pub(crate) fn submit(&self, job: Job) -> bool {
        self.thread.as_ref().is_some_and(|(jobs, _)| jobs.send(job).is_ok())
    }

    /// Queues `result` directly, as the answer to a job that the owner does not submit.
    pub(crate) fn refuse(&self, result: Output) {
        // Sending cannot fail, because this struct owns the receiver.
        let _ = self.result_sender.send(result);
    }

    /// Takes the results that are ready.
    pub(crate) fn results(&self) -> impl Iterator<Item = Output> + '_ {
        self.results.try_iter()
    }
}

/// Joins the thread, because it may be using the data directory, which the caller may reopen at
/// once.
impl<Job, Output> Drop for Worker<Job, Output> {
    fn drop(&mut self) {
        let Some((jobs, handle)) = self.thread.take() else { return };
        drop(jobs);
        if handle.join().is_err() {
            let prefix = self.server.map_or(String::new(), |server| format!("{server}: "));
            log::error!("{prefix}the thread for {} has panicked; see its message above", self.purpose);
        }
    }
}
