package keyward

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"strings"
	"time"
)

const (
	// keyLifetime is a little less than the time for which the server remembers an Idempotency-Key.
	keyLifetime = 9 * time.Minute
	// noncesMax allows for the first nonce and for changes of the leader.
	noncesMax = 3
)

// call sends a request for the application. Close ends it and waits for it.
func (c *Client) call(ctx context.Context, r request) (reply, *Error) {
	if !c.enter() {
		return reply{}, errClosed()
	}
	defer c.work.Done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.life, cancel)()
	return c.send(ctx, r)
}

// issue requests a grant or a lease. The server does not store such a response, so a lost one needs a new key.
func (c *Client) issue(ctx context.Context, r request) (reply, *Error) {
	r.repetition = repeatWithKey
	done, err := c.call(ctx, r)
	if err != nil && err.Code == "ALREADY_DONE" {
		return c.call(ctx, r)
	}
	return done, err
}

// send makes all attempts of a request.
func (c *Client) send(ctx context.Context, r request) (reply, *Error) {
	a := attempts{client: c, request: r, started: time.Now()}
	if r.body != nil {
		var err error
		if a.body, err = json.Marshal(r.body); err != nil {
			return reply{}, configError("the request cannot be encoded as JSON")
		}
	}
	if r.repetition == repeatWithKey {
		header := http.Header{"Idempotency-Key": {randomID()}}
		maps.Copy(header, a.request.header)
		a.request.header = header
		a.keyEnd = deadline{c.now(), keyLifetime}
	}
	done, err := a.run(ctx)
	// After a lost response, any rejection but these may be a consequence of the first attempt.
	if err != nil && a.uncertain && (err.transient() || err.Status != 409 && err.Status != 422) {
		err = err.withUnknownOutcome()
	}
	return done, err
}

// attempts is the state of one request.
type attempts struct {
	client  *Client
	request request
	body    []byte
	started time.Time

	uncertain  bool     // a change may have taken effect
	keyOwner   *token   // the token of the attempt that may have
	keyEnd     deadline // on the client's clock, which also counts a suspension
	nonces     int
	rejections int
	final      bool // no further attempt is allowed
}

func (a *attempts) run(ctx context.Context) (reply, *Error) {
	c := a.client
	for round := 0; ; round++ {
		done, err := a.round(ctx, round == 0)
		if err == nil || !err.transient() || err.untrusted || a.final || ctx.Err() != nil {
			return done, err
		}
		if a.request.keepTrying != nil && !a.request.keepTrying() {
			return done, err
		}
		left := a.timeLeft()
		if left <= err.retryAfter {
			return done, err
		}
		if !sleep(ctx, min(c.delay(callBackoff, round, err), left), nil) {
			return done, c.interrupted(ctx)
		}
	}
}

func (a *attempts) timeLeft() time.Duration {
	return a.client.settings.retryTime - time.Since(a.started)
}

// round tries each address once. The first round is completed even if the retry time is over.
// Its error is untrusted only if that of every address was.
func (a *attempts) round(ctx context.Context, isFirst bool) (done reply, failure *Error) {
	c := a.client
	count := int32(len(c.transport.addresses))
	var first int32
	for i := range count {
		t, err := a.token(ctx)
		if err != nil {
			return done, err
		}
		if i == 0 {
			first = c.transport.current.Load() // after the login, which may have failed over
		}
		address := (first + i) % count
		if done, err = a.try(ctx, address, t); err == nil || !err.transient() || ctx.Err() != nil {
			return done, err
		}
		// A failure of the call's destination says nothing about this node, and a failed login has moved on already.
		if done.address == address && !strings.HasPrefix(err.Code, "EGRESS_") {
			c.failOver(address, err)
		}
		if a.final {
			return done, err
		}
		if failure == nil || failure.untrusted || !err.untrusted && err.retryAfter >= failure.retryAfter {
			failure = err
		}
		if !isFirst && a.timeLeft() <= 0 {
			break
		}
	}
	return done, failure
}

func (a *attempts) token(ctx context.Context) (*token, *Error) {
	if a.request.anonymous || a.request.withToken != nil {
		return a.request.withToken, nil
	}
	return a.client.session.token(ctx)
}

// try sends the request to one address, and repeats it there with a nonce or a new token if the server asks.
func (a *attempts) try(ctx context.Context, address int32, t *token) (reply, *Error) {
	c, r := a.client, &a.request
	for {
		if ctx.Err() != nil {
			return reply{}, c.interrupted(ctx)
		}
		// The server knows a key only for one token and for a limited time. Beyond that, a retry is a second change.
		if a.uncertain && (t != a.keyOwner || a.keyEnd.reached(c.now())) {
			a.final = true
			return reply{address: -1}, &Error{Kind: ErrUnavailable, message: "a response was lost, and a retry is no longer safe"}
		}
		if r.sending != nil {
			r.sending(true)
		}
		done, err := c.attempt(ctx, r, a.body, address, t)
		if t != nil && err == nil {
			c.session.accepted(t, done.sent)
		}
		if err == nil {
			return done, nil
		}
		if r.sending != nil {
			r.sending(false)
		}
		a.note(err, t)
		switch {
		case ctx.Err() != nil:
			return done, c.interrupted(ctx)
		case err.Code == "USE_DPOP_NONCE" && a.nonces < noncesMax:
			a.nonces++
		case err.tokenRejected && t != nil && r.withToken == nil:
			c.session.reject(t, err)
			if a.rejections++; a.rejections > 1 {
				return done, err
			}
			next, failure := c.session.token(ctx)
			if failure != nil && failure.Kind != ErrConfiguration {
				return reply{address: -1}, failure
			}
			if failure != nil || next == t {
				return done, err
			}
			t = next
		default:
			return done, err
		}
	}
}

// note records whether a failed attempt may have changed something, and whether another is allowed.
func (a *attempts) note(err *Error, t *token) {
	if a.request.repetition == repeatAlways || !err.transient() {
		return
	}
	if err.mayHaveActed {
		a.uncertain, a.keyOwner = true, t
	}
	if a.request.repetition == repeatWithKey {
		a.final = err.notRetryable && err.Status >= 500
		return
	}
	unsent := err.Status == 0 && !err.mayHaveActed
	a.final = !unsent && err.Code != "SEALED" && err.Code != "RATE_LIMITED"
}

// failOver leaves an address, unless another request has done so already.
func (c *Client) failOver(from int32, err *Error) {
	t := c.transport
	if next := (from + 1) % int32(len(t.addresses)); next != from && t.current.CompareAndSwap(from, next) {
		c.log.Info("keyward: trying the next address", "address", t.addresses[next], "error", err)
		c.stream.changed.notify()
	}
}
