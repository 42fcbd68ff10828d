//! Side workers: threads to which a worker passes its long requests.
//!
//! A side worker has its own runtime, reader and audit buffer like any worker, but no connections and no jobs. The
//! operating system interrupts it, so its work need not yield to let the connections of the worker be served.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use keyward_trace::Context;
use tokio::sync::{mpsc, oneshot};

use crate::runtime::app::App;
use crate::runtime::worker::Worker;

/// The most side workers of one worker. Further work shares the one that has the least.
pub const SIDES_MAX: usize = 3;

/// Starts a task on the side worker that it is given.
type Errand = Box<dyn FnOnce(&Worker) + Send>;

/// The side workers of one worker. Each starts when it is first needed, and lasts until the worker stops, because a
/// request may leave tasks and pooled connections on its runtime.
#[derive(Default)]
pub struct SideWorkers {
    /// The stack size of their threads; `None` if this worker does all its work itself.
    stack_bytes: Cell<Option<usize>>,
    started: RefCell<Vec<Side>>,
}

struct Side {
    errands: mpsc::UnboundedSender<Errand>,
    /// Each piece of unfinished work holds a further reference.
    load: Arc<()>,
    thread: JoinHandle<()>,
}

/// The place of one piece of work on a side worker.
pub struct Seat {
    errands: mpsc::UnboundedSender<Errand>,
    load: Arc<()>,
    app: Arc<App>,
}

impl SideWorkers {
    /// Lets the worker start side workers.
    pub fn allow(&self, stack_bytes: usize) {
        self.stack_bytes.set(Some(stack_bytes));
    }

    /// Waits for the writes that go on after their clients have disconnected.
    pub async fn wait_idle(&self, app: &Arc<App>) {
        let wait = |side: &Side| side.seat(app).run(|worker| async move { worker.tasks.wait_idle().await });
        let waits: Vec<_> = self.started.borrow().iter().map(wait).collect();
        for idle in waits {
            idle.await.ok();
        }
    }

    /// Ends the side workers with all their tasks. Returns their threads, to be joined.
    pub fn close(&self) -> Vec<JoinHandle<()>> {
        self.stack_bytes.set(None);
        self.started.take().into_iter().map(|side| side.thread).collect()
    }
}

impl Side {
    /// Returns once the thread has its runtime and reader, so that no work is sent to one that has failed.
    fn start(app: Arc<App>, stack_bytes: usize) -> io::Result<Self> {
        let (errands, mut queue) = mpsc::unbounded_channel::<Errand>();
        let (report, reported) = std::sync::mpsc::channel::<io::Result<()>>();
        let serve = move || match Worker::with_runtime(app, stack_bytes) {
            Ok((runtime, worker)) => {
                report.send(Ok(())).ok();
                runtime.block_on(async move {
                    while let Some(errand) = queue.recv().await {
                        errand(&worker);
                    }
                });
            }
            Err(error) => drop(report.send(Err(error))),
        };

        let thread = thread::Builder::new().name("api-side".into()).stack_size(stack_bytes).spawn(serve)?;
        reported.recv().map_err(io::Error::other)??;
        Ok(Self { errands, load: Arc::new(()), thread })
    }

    fn unfinished(&self) -> usize {
        Arc::strong_count(&self.load) - 1
    }

    fn seat(&self, app: &Arc<App>) -> Seat {
        Seat { errands: self.errands.clone(), load: Arc::clone(&self.load), app: Arc::clone(app) }
    }
}

impl Seat {
    /// Finds a place for work in the tenant of `worker`, on an idle side worker if possible. Returns `None` if there is
    /// no side worker, so that `worker` must do the work itself.
    pub fn take(worker: &Worker) -> Option<Self> {
        let stack_bytes = worker.sides.stack_bytes.get()?;
        let mut started = worker.sides.started.borrow_mut();
        if started.len() < SIDES_MAX && started.iter().all(|side| side.unfinished() > 0) {
            match Side::start(Arc::clone(worker.default_app()), stack_bytes) {
                Ok(side) => started.push(side),
                Err(error) => tracing::warn!(error = %error, "a thread for long requests could not be started"),
            }
        }
        started.iter().min_by_key(|side| side.unfinished()).map(|side| side.seat(&worker.app))
    }

    /// Starts `work` in the current trace. Its future is polled at least once, and is dropped when the receiver is.
    pub fn run<F>(self, work: impl FnOnce(Rc<Worker>) -> F + Send + 'static) -> oneshot::Receiver<F::Output>
    where
        F: Future + 'static,
        F::Output: Send + 'static,
    {
        let Self { errands, load, app } = self;
        let (mut sender, receiver) = oneshot::channel::<F::Output>();
        let trace = Context::current();
        let errand: Errand = Box::new(move |worker: &Worker| {
            let work = Box::pin(keyward_trace::within(trace, work(worker.for_app(app))));
            drop(tokio::task::spawn_local(async move {
                let output = tokio::select! {
                    biased;
                    output = work => output,
                    () = sender.closed() => return,
                };
                // Released first, so that the client's next request finds this thread idle.
                drop(load);
                sender.send(output).ok();
            }));
        });
        errands.send(errand).ok();
        receiver
    }
}
