//! The span in whose scope a task runs.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;

use crate::data::{Kind, SpanData, Value};
use crate::parent::TraceParent;
use crate::tracer::Tracer;

/// Spans that one request can have on one node. More would displace those of other requests from the queue. They are
/// dropped.
pub(crate) const REQUEST_SPANS_MAX: u32 = 512;
/// The name of a request's span until its endpoint is known.
const UNNAMED: &str = "request";

tokio::task_local! {
    pub(crate) static CURRENT: Option<Context>;
}

/// A reference to a span of this node or, if the request is not recorded, to that of its caller. It does not keep the
/// span from ending, and changes to a span that has ended are ignored.
#[derive(Clone)]
pub struct Context(Arc<Shared>);

struct Shared {
    ids: TraceParent,
    recording: Option<Recording>,
}

struct Recording {
    request: Arc<RecordedRequest>,
    /// `None` once the span has ended.
    data: Mutex<Option<SpanData>>,
}

struct RecordedRequest {
    tracer: Arc<Tracer>,
    spans: AtomicU32,
}

/// Runs `work` in the current context, also in a task of its own.
pub fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> + use<F> {
    within(Context::current(), work)
}

/// Runs `work` in a context that may come from another thread.
pub fn within<F: Future>(context: Option<Context>, work: F) -> impl Future<Output = F::Output> + use<F> {
    CURRENT.scope(context, work)
}

impl Context {
    /// Returns the context of the running task; `None` if its request is neither recorded nor part of a caller's trace.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok().flatten()
    }

    /// The ids for an audit record or an outgoing request.
    pub fn ids(&self) -> TraceParent {
        self.0.ids
    }

    /// Whether this node records the span.
    pub fn is_recorded(&self) -> bool {
        self.0.recording.is_some()
    }

    /// Adds an attribute, unless the span has one with this key.
    pub fn set(&self, key: &'static str, value: impl Into<Value>) {
        self.update(|data| {
            if data.attributes.iter().all(|(known, _)| *known != key) {
                data.attributes.push((key, value.into()));
            }
        });
    }

    /// Names the span of a request, unless it has a name.
    pub fn name_once(&self, name: &'static str) {
        self.update(|data| {
            if data.name == UNNAMED {
                data.name = name;
            }
        });
    }

    pub(crate) fn of_caller(ids: TraceParent) -> Self {
        Self(Arc::new(Shared { ids, recording: None }))
    }

    /// Starts the first span of a request on this node.
    pub(crate) fn first(tracer: &Arc<Tracer>, parent: Option<TraceParent>) -> Self {
        let request = RecordedRequest { tracer: Arc::clone(tracer), spans: AtomicU32::new(1) };
        Self::start(Arc::new(request), UNNAMED, Kind::Server, parent)
    }

    /// Starts a child; `None` if it is not recorded.
    pub(crate) fn child(&self, name: &'static str, kind: Kind) -> Option<Self> {
        let request = &self.0.recording.as_ref()?.request;
        if request.spans.fetch_add(1, Ordering::Relaxed) >= REQUEST_SPANS_MAX {
            request.tracer.count_dropped(1);
            return None;
        }
        Some(Self::start(Arc::clone(request), name, kind, Some(self.0.ids)))
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut SpanData)) {
        let Some(recording) = &self.0.recording else { return };
        if let Some(data) = recording.data.lock().as_mut() {
            change(data);
        }
    }

    /// Ends the span, and queues it.
    pub(crate) fn end(&self) {
        let Some(Recording { request, data }) = &self.0.recording else { return };
        let Some(mut data) = data.lock().take() else { return };
        // The clock may have been set back.
        data.end = request.tracer.clock.now().max(data.start);
        request.tracer.push(data);
    }

    fn start(request: Arc<RecordedRequest>, name: &'static str, kind: Kind, parent: Option<TraceParent>) -> Self {
        let ids = TraceParent::below(parent, &*request.tracer.entropy);
        let now = request.tracer.clock.now();
        let data = SpanData {
            trace: ids.trace,
            id: ids.span,
            parent: parent.map(|parent| parent.span),
            name,
            kind,
            start: now,
            end: now,
            attributes: Vec::new(),
            error: None,
        };
        Self(Arc::new(Shared { ids, recording: Some(Recording { request, data: Mutex::new(Some(data)) }) }))
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Context({})", self.0.ids)
    }
}
