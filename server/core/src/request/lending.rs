//! Lends a request to another thread, and takes back what that thread has found out about it.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;

use super::Request;

/// Builds a value that cannot cross threads from parts that can.
pub(crate) type Sendable<T> = Box<dyn FnOnce() -> T + Send>;

impl Request {
    /// Returns the same request for another thread, without its upload. The reserved memory moves with it, because that
    /// thread may go on after the client has disconnected.
    pub(crate) fn lend(&self) -> Sendable<Self> {
        let Self { api, id, received, operation, head, is_relative, has_ignored_query, list_flag, .. } = *self;
        let Self { form, json, parent, source, listener, wrap_ttl, presents_grant, .. } = *self;
        let path = self.path.clone();
        let query = self.query.clone();
        let body = self.body.clone();
        let headers = self.headers.clone();
        let dpop = self.dpop.as_deref().cloned();
        let certificate = self.certificate.as_deref().cloned();
        let via = self.via.clone();
        let idempotency_key = self.idempotency_key.clone();
        let stands_for_vault = self.stands_for_vault.clone();
        let region = self.forwarding_region().map(str::to_owned);
        let ticket = self.ticket().cloned();
        let consultation = self.consultation.clone();
        let endpoint = self.endpoint.clone();
        let staleness = self.staleness.clone();
        let was_sealed = self.was_sealed.clone();
        let read_memory = self.read_memory.take();
        let watch = self.watch.clone();
        let reservation = self.reservation.take();

        Box::new(move || Self {
            api,
            id,
            received,
            operation,
            head,
            path,
            is_relative,
            query,
            has_ignored_query,
            list_flag,
            body,
            upload: None,
            form,
            json,
            headers,
            dpop: dpop.map(Rc::new),
            certificate: certificate.map(Rc::new),
            via,
            parent,
            source,
            listener,
            wrap_ttl,
            idempotency_key,
            presents_grant,
            stands_for_vault,
            forwarding_region: region.map_or_else(OnceCell::new, |region| OnceCell::from(Rc::<str>::from(region))),
            ticket: ticket.map_or_else(OnceCell::new, |ticket| OnceCell::from(Rc::new(ticket))),
            consultation,
            endpoint,
            staleness,
            was_sealed,
            read_memory: RefCell::new(read_memory),
            watch,
            reservation: Cell::new(reservation),
        })
    }

    /// Takes over the state of the request that was lent. A further attempt needs it: a proof is accepted only once.
    pub(crate) fn take_back(&self, lent: Self) {
        if let Some((own, lent)) = self.dpop.as_ref().zip(lent.dpop.map(Rc::unwrap_or_clone)) {
            fill(&own.outcome, lent.outcome);
            fill(&own.next_nonce, lent.next_nonce);
        }
        fill(&self.ticket, lent.ticket);
        fill(&self.consultation, lent.consultation);
        self.stands_for_vault.set(lent.stands_for_vault.get());
        self.endpoint.set(lent.endpoint.get());
        self.staleness.copy_from(&lent.staleness);
        self.read_memory.replace(lent.read_memory.into_inner());
        self.watch.replace(lent.watch.into_inner());
        self.reservation.set(lent.reservation.into_inner());
    }
}

fn fill<T>(own: &OnceCell<T>, lent: OnceCell<T>) {
    if let Some(value) = lent.into_inner() {
        own.get_or_init(|| value);
    }
}
