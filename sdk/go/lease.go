package keyward

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

// accountTTLMin keeps a lease that the server reports as ended from being replaced in a loop.
const accountTTLMin = 500 * time.Millisecond

// revokedIDsMax is the number of revocations that a client remembers.
const revokedIDsMax = 64

// A Lease is a database account that the client renews, and replaces before it ends. It never prints its password.
// A replaced account is left to expire, so that open connections can finish.
type Lease struct {
	client  *Client
	uri     string
	changed signal
	life    context.Context // ends when the lease or the client is closed
	stop    context.CancelFunc
	work    sync.WaitGroup

	mu          sync.Mutex
	account     *account
	replacement *replacement // in progress
	failures    int
	failure     *Error
	pause       deadline // after a failure
}

// An account's members, except the first four, are guarded by the lease's mutex.
type account struct {
	id     string
	secret Secret
	holder *token        // the server revokes the account when this token ends
	ttl    time.Duration // with which it was issued

	end, due  deadline
	renewable bool
	isRevoked bool
	doubted   time.Time // when a caller first saw that its token has expired
}

type replacement struct {
	done chan struct{}
	err  *Error
}

type leaseResponse struct {
	ID           string    `json:"lease_id"`
	TTL          float64   `json:"ttl_seconds"`
	ExpiresAt    time.Time `json:"expires_at"`
	MaxExpiresAt time.Time `json:"max_expires_at"`
	Renewable    bool
}

func (r *leaseResponse) complete() bool {
	return segmentPattern.MatchString(r.ID) && !r.ExpiresAt.IsZero()
}

type newLeaseResponse struct {
	leaseResponse
	readResponse
}

func (r *newLeaseResponse) complete() bool {
	return r.leaseResponse.complete() && r.readResponse.complete()
}

// Lease gets an account of a database role, named mount/role or by its URI, and manages it until [Lease.Close].
func (c *Client) Lease(ctx context.Context, role string) (*Lease, error) {
	ref, err := parseWithScheme(role, "keyward+db")
	if err != nil {
		return nil, err
	}
	l := &Lease{client: c, uri: ref.uri(), changed: newSignal()}
	c.stream.await(ctx)
	if l.account, err = l.issue(ctx); err != nil {
		return nil, err
	}
	l.life, l.stop = context.WithCancel(c.life)
	l.work.Add(1)
	c.mu.Lock()
	l.account.isRevoked = slices.Contains(c.revokedIDs, l.account.id)
	c.leases[l] = struct{}{}
	c.mu.Unlock()
	if !c.spawn(func() { defer l.work.Done(); repeat(l.life, l.changed, l.maintain) }) {
		return nil, errClosed()
	}
	return l, nil
}

// Credentials returns the current account; the method is a [CredentialsFunc].
// In an outage it does so until the account expires. After that, or after a revocation, it waits for a new one.
func (l *Lease) Credentials(ctx context.Context) (username, password string, err error) {
	l.awaitSuccessor(ctx)
	for range readsMin {
		secret, r, err := l.current()
		if err != nil {
			return "", "", err
		}
		if r == nil {
			return secret.account()
		}
		if err := l.client.await(ctx, r.done); err != nil {
			return "", "", err
		}
		if r.err != nil && l.life.Err() == nil {
			return "", "", r.err
		}
	}
	return "", "", &Error{Kind: ErrUnavailable, message: "each new account of " + l.uri + " had ended when it arrived"}
}

// Close stops the renewals and revokes the current account. If that fails, Close can be called again.
func (l *Lease) Close(ctx context.Context) error {
	l.mu.Lock()
	l.stop()
	l.mu.Unlock()
	l.work.Wait()
	return l.revoke(ctx, l.client.call).orNil()
}

// String names the role.
func (l *Lease) String() string { return "keyward.Lease(" + l.uri + ")" }

// GoString is the same as String.
func (l *Lease) GoString() string { return l.String() }

func (c *Client) managedLeases() []*Lease {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.leases))
}

func (c *Client) noteRevocation(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.revokedIDs = append(c.revokedIDs[max(0, len(c.revokedIDs)+1-revokedIDsMax):], id)
}

func (c *Client) wasRevoked(id string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Contains(c.revokedIDs, id)
}

// awaitSuccessor waits briefly for a replacement if the account's token has expired. Only a running server drops
// such an account, so without an answer it is served again.
func (l *Lease) awaitSuccessor(ctx context.Context) {
	l.mu.Lock()
	a := l.account
	isHeld, _ := l.client.session.state(a.holder)
	if !isHeld && a.doubted.IsZero() {
		a.doubted = time.Now()
	}
	limit := a.doubted.Add(staleWait)
	if isHeld || l.life.Err() != nil || time.Now().After(limit) || !l.pause.reached(l.client.now()) {
		l.mu.Unlock()
		return
	}
	r := l.replace()
	l.mu.Unlock()

	ctx, cancel := context.WithDeadline(ctx, limit)
	defer cancel()
	l.client.await(ctx, r.done)
}

// current returns a live account, or the replacement to wait for.
func (l *Lease) current() (Secret, *replacement, *Error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.client.now()
	isRefused := l.client.session.snapshot(l.account.holder).rejected
	switch a := l.account; {
	case l.life.Err() != nil:
		return Secret{}, nil, configError("the lease is closed")
	case !isRefused && !a.isRevoked && !a.end.reached(now):
		return a.secret, nil, nil
	case l.replacement == nil && !l.pause.reached(now) && !l.failure.transient():
		return Secret{}, nil, l.failure
	}
	return Secret{}, l.replace(), nil
}

// replace starts a replacement unless one is in progress. The caller holds the mutex, and the lease is not closed.
func (l *Lease) replace() *replacement {
	if l.replacement != nil {
		return l.replacement
	}
	r := &replacement{done: make(chan struct{})}
	l.work.Add(1)
	started := l.client.spawn(func() {
		defer l.work.Done()
		defer close(r.done)
		a, err := l.issue(l.life)
		l.logFailure("keyward: cannot replace a lease", err)
		l.mu.Lock()
		defer l.mu.Unlock()
		if r.err, l.replacement = err, nil; err == nil {
			l.account, a.isRevoked = a, l.client.wasRevoked(a.id)
		} else if isHeld, _ := l.client.session.state(l.account.holder); !isHeld && !err.transient() {
			l.account.end = deadline{}
		}
		l.noteResult(err)
		l.changed.notify()
	})
	if started {
		l.replacement = r
	} else {
		l.work.Done()
		r.err = errClosed()
		close(r.done)
	}
	return r
}

func (l *Lease) issue(ctx context.Context) (*account, *Error) {
	c := l.client
	var response newLeaseResponse
	body := object{"uri": l.uri}.with("purpose", c.settings.purpose)
	done, err := c.issue(ctx, request{path: "leases", body: body, result: &response})
	if err != nil {
		return nil, err
	}
	a := &account{id: response.ID, secret: Secret{content: response.content(reference{base: l.uri})}, holder: done.token}
	a.ttl = seconds(response.TTL)
	l.schedule(a, &response.leaseResponse, done.sent)
	return a, nil
}

// schedule uses only durations from the server, so its clock need not agree with ours.
func (l *Lease) schedule(a *account, r *leaseResponse, sent instant) {
	a.end = deadline{sent, max(seconds(r.TTL), accountTTLMin)}
	a.due = l.client.renewal(a.end)
	a.renewable = r.Renewable && (r.MaxExpiresAt.IsZero() || r.MaxExpiresAt.After(r.ExpiresAt))
	if !a.renewable {
		// The last term can be short, and connections need time to leave the account.
		a.due.after = max(0, min(a.due.after, a.end.after-a.ttl/3))
	}
}

func (l *Lease) noteResult(err *Error) {
	if l.failure = err; err == nil {
		l.failures, l.pause = 0, deadline{}
		return
	}
	l.pause = deadline{l.client.now(), l.client.delay(backgroundBackoff, l.failures, err)}
	l.failures++
}

func (l *Lease) logFailure(message string, err *Error) {
	if err != nil && l.life.Err() == nil {
		l.client.log.Warn(message, "uri", l.uri, "error", err)
	}
}

// maintain renews or replaces the account if that is due, and returns the time until it should be called again.
func (l *Lease) maintain() time.Duration {
	a, wait := l.plan()
	if a == nil {
		return wait
	}
	var response leaseResponse
	done, err := l.client.send(l.life, request{
		path: "leases/" + a.id + "/renew", body: object{}, result: &response, keepTrying: oneRound,
	})
	l.logFailure("keyward: cannot renew a lease", err)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err == nil:
		l.schedule(a, &response, done.sent)
		l.noteResult(nil)
	case err.transient():
		l.noteResult(err)
	default:
		a.renewable, a.isRevoked = false, a.isRevoked || err.Kind == ErrNotFound
	}
	return 0
}

// plan returns the account if it should be renewed now. It starts a replacement itself.
func (l *Lease) plan() (*account, time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a, now := l.account, l.client.now()
	// After a new login the old token is no longer renewed, so its accounts are about to end.
	isHeld, isCurrent := l.client.session.state(a.holder)
	isEnding := !isHeld || !isCurrent || a.isRevoked || a.end.reached(now)
	switch {
	case l.replacement != nil || l.life.Err() != nil:
		return nil, forever
	case !l.pause.reached(now):
		return nil, l.pause.left(now)
	case !isEnding && !a.due.reached(now):
		return nil, a.due.left(now)
	case !isEnding && a.renewable:
		return a, 0
	case now.since(a.end.from) < accountTTLMin/2:
		return nil, accountTTLMin / 2
	}
	l.replace()
	return nil, forever
}

func (l *Lease) revoked(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.account.id == id {
		l.account.isRevoked = true
		l.changed.notify()
	}
}

// verify brings the next renewal or replacement forward, because a revocation may have gone unnoticed.
func (l *Lease) verify() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.account.due = deadline{}
	l.changed.notify()
}

// revoke ends the account, with the token that holds it: another may not be allowed to.
func (l *Lease) revoke(ctx context.Context, send func(context.Context, request) (reply, *Error)) *Error {
	c := l.client
	l.mu.Lock()
	a, isRevoked := l.account, l.account.isRevoked
	l.mu.Unlock()
	if !isRevoked {
		_, err := send(ctx, request{path: "leases/" + a.id + "/revoke", body: object{}, withToken: a.holder})
		// An account ends with its token.
		if err != nil && err.Kind != ErrNotFound && !err.tokenRejected {
			return err
		}
		l.revoked(a.id)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.leases, l)
	return nil
}
