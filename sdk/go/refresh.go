package keyward

import "time"

const (
	// missingRetryTime lets an application start a little before its secret is written.
	missingRetryTime = 3 * time.Second
	refreshAfterMin  = 100 * time.Millisecond
	recheckInterval  = time.Second
)

// A flight is a read that all callers of an entry share. It runs in its own goroutine, so no caller can cancel it.
// Its members are guarded by the cache's mutex.
type flight struct {
	done    chan struct{}
	started time.Time

	isBackground bool
	isNeeded     bool   // a caller has no value to fall back on, so the request is retried
	isRecheck    bool   // Invalidate waits for it
	isSent       bool   // an attempt is under way
	wasCutShort  bool   // it failed before the retry time was over
	purges       uint64 // of the entry, when the last attempt began

	value *value
	err   *Error
}

// refresh returns the entry's flight, and starts one if there is none. The caller holds the mutex.
func (c *cache) refresh(e *entry) *flight {
	if e.flight != nil {
		return e.flight
	}
	f := &flight{done: make(chan struct{}), started: time.Now()}
	if !c.client.spawn(func() { c.fly(e, f) }) {
		f.err = errClosed()
		close(f.done)
		return f
	}
	e.flight = f
	e.flights++
	return f
}

func (c *cache) fly(e *entry, f *flight) {
	client := c.client
	if client.settings.cacheTTL > 0 {
		client.stream.await(client.life)
	}
	v, err := c.fetch(e, f)
	patience := time.Now().Add(min(missingRetryTime, client.settings.retryTime))
	for round := 0; err != nil && err.Status == 404 && err.Kind == ErrNotFound && c.awaitsCreation(e, f); round++ {
		wait := client.delay(callBackoff, round, nil)
		if wait >= time.Until(patience) || !sleep(client.life, wait, nil) {
			break
		}
		v, err = c.fetch(e, f)
	}
	if c.finish(e, f, v, err) && client.life.Err() == nil {
		client.reporter.refreshFailures.Add(1)
		client.log.Warn("keyward: cannot refresh a secret", "uri", e.ref.uri(), "error", err)
	}
	close(f.done)
}

func (c *cache) fetch(e *entry, f *flight) (*value, *Error) {
	var response readResponse
	r := c.client.readRequest(e.ref, &response)
	r.sending = func(isSent bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		f.isSent, f.purges = isSent, e.purges
	}
	r.keepTrying = func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		f.wasCutShort = !f.isNeeded || e.flight != f
		return !f.wasCutShort
	}
	done, err := c.client.send(c.client.life, r)
	if err != nil {
		return nil, err
	}
	return c.client.newValue(e.ref, &response, done.sent), nil
}

func (c *Client) readRequest(ref reference, response *readResponse) request {
	body := object{"uri": ref.uri()}.with("purpose", c.settings.purpose)
	return request{path: "secrets/read", body: body, result: response}
}

// awaitsCreation reports whether a caller waits for a secret that this client has never read.
func (c *cache) awaitsCreation(e *entry, f *flight) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, other := range c.entries {
		if other.wasRead && other.ref.base == e.ref.base {
			return false
		}
	}
	return f.isNeeded
}

// finish records the outcome of a flight, and returns whether it was a refresh that failed.
func (c *cache) finish(e *entry, f *flight, v *value, err *Error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.changed.notify()
	now := c.client.now()
	f.value, f.err = v, err
	e.flights--
	if f.isBackground {
		c.background--
	}
	if e.flight == f {
		e.flight = nil
		if err == nil {
			c.store(e, v)
		} else {
			c.fail(e, err, now)
		}
		if f.isRecheck {
			e.recheck, e.recheckErr = deadline{now, recheckInterval}, err
		}
		e.notifyWatchers()
	} else if old := e.value.Load(); err != nil && !err.transient() && old != nil && !old.fresh(now) {
		// The answer is outdated, but a refusal is still newer than the value.
		c.setValue(e, nil)
	}
	if err != nil && !e.wasRead && !e.inUse() && c.entries[e.ref.uri()] == e {
		c.remove(e)
	}
	return err != nil && e.wasRead
}

func (c *cache) store(e *entry, v *value) {
	e.wasRead, e.wanted = true, v.ttl > 0
	e.failure, e.failures, e.failedExpired = nil, 0, false
	e.due = deadline{v.sent, max(v.ttl/5*4, refreshAfterMin)}
	if v.ttl == 0 {
		e.due.after = uncachedPoll
	}
	if v.bound == 0 && len(e.watchers) == 0 {
		v = nil
	}
	c.setValue(e, v)
}

func (c *cache) fail(e *entry, err *Error, now instant) {
	e.due = deadline{now, c.client.delay(backgroundBackoff, e.failures, err)}
	e.failure = err
	e.failures++
	v := e.value.Load()
	e.failedExpired = !v.fresh(now)
	if err.transient() {
		e.wanted = e.wanted || v.servable(now)
	} else {
		e.wanted = false
		e.purges++
	}
	if !err.transient() || !v.servable(now) {
		c.setValue(e, nil)
	}
}
