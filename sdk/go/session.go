package keyward

import (
	"context"
	"net/http"
	"sync"
	"time"
)

const (
	shortLife     = 5 * time.Second
	shortLivedMax = 2
	// endTolerance allows for TTLs in whole seconds, and for the time that a request takes.
	endTolerance = 2 * time.Second
	// rereadInterval is the time between two reads of a token file.
	rereadInterval = time.Second
)

// refusedBackoff stays above one second, even with jitter.
var refusedBackoff = backoff{1400 * time.Millisecond, 15 * time.Second}

// A token's members, except value, are guarded by the session's mutex.
type token struct {
	value    hidden[string]
	issued   instant
	end      deadline // after forever if it does not expire, or if that is not known
	next     tokenStep
	due      deadline // of the next step
	failures int      // of the next step
	rejected bool
}

// A tokenStep is the background work that a token needs next.
type tokenStep int

const (
	stepNone tokenStep = iota
	stepLookUp
	stepRenew
	stepReplace
)

// A session keeps a valid token.
type session struct {
	client  *Client
	changed signal
	start   sync.Once
	reread  deadline // used only by maintain

	mu         sync.Mutex
	current    *token
	login      *loginFlight // in progress
	failure    *Error       // answers all callers until pause
	pause      deadline
	refusals   int // of logins, in a row
	shortLived int // tokens in a row that were rejected soon after their login
}

type loginFlight struct {
	done  chan struct{}
	token *token
	err   *Error
}

type authResponse struct {
	Auth *struct {
		Token     string  `json:"client_token"`
		TTL       float64 `json:"lease_duration"`
		Renewable bool
	}
}

func (r *authResponse) complete() bool {
	return r.Auth != nil && r.Auth.Token != "" && isVisibleASCII(r.Auth.Token)
}

type lookupResponse struct {
	Data *struct {
		TTL        float64
		Renewable  bool
		ExpireTime *string `json:"expire_time"`
	}
}

func (r *lookupResponse) complete() bool { return r.Data != nil }

func (t *token) usable(now instant) bool { return t != nil && !t.rejected && !t.end.reached(now) }

// valid returns the token without logging in, or nil.
func (s *session) valid() *token {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current.usable(s.client.now()) {
		return s.current
	}
	return nil
}

// state reports whether a token is still alive, and whether it is still the one in use.
func (s *session) state(t *token) (alive, current bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return t.usable(s.client.now()), t == s.current
}

func (s *session) snapshot(t *token) token {
	s.mu.Lock()
	defer s.mu.Unlock()
	return *t
}

func (s *session) latest() *token {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current
}

// token returns a token to send, after a login if necessary.
func (s *session) token(ctx context.Context) (*token, *Error) {
	s.mu.Lock()
	old := s.current
	isUsable := old.usable(s.client.now())
	s.mu.Unlock()
	if isUsable {
		return old, nil
	}
	return s.replace(ctx, old)
}

// replace shares one login among all callers. A given token that has no successor is returned again.
func (s *session) replace(ctx context.Context, old *token) (*token, *Error) {
	f, t, err := s.joinLogin(old)
	if f == nil {
		return t, err
	}
	if err := s.client.await(ctx, f.done); err != nil {
		return nil, err
	}
	return f.token, f.err
}

func (s *session) joinLogin(old *token) (*loginFlight, *token, *Error) {
	c := s.client
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.current != old:
		return nil, s.current, nil
	case s.login != nil:
		return s.login, nil, nil
	case !s.pause.reached(c.now()):
		return nil, nil, s.failure
	}
	f := &loginFlight{done: make(chan struct{})}
	if !c.spawn(func() { s.logIn(f, old) }) {
		return nil, nil, errClosed()
	}
	s.login = f
	s.start.Do(func() { c.spawn(func() { repeat(c.life, s.changed, s.maintain) }) })
	return f, nil, nil
}

func (s *session) logIn(f *loginFlight, old *token) {
	c := s.client
	defer close(f.done)
	f.token, f.err = s.acquire(old)
	isNew := f.err == nil && f.token != old

	s.mu.Lock()
	if isNew && old != nil {
		// The new token may have fewer rights. The mutex keeps the refreshes from taking the old one.
		c.cache.expire(everything)
	}
	s.login = nil
	switch {
	case f.err == nil:
		s.current, s.refusals = f.token, 0
	case f.err.Kind == ErrUnauthenticated:
		s.pauseLogins(f.err, s.refusals)
		s.refusals++
	default:
		s.failure, s.pause = f.err, deadline{c.now(), max(callBackoff.first/2, f.err.retryAfter)}
	}
	s.mu.Unlock()

	if isNew {
		s.changed.notify()
		c.stream.changed.notify()
		for _, lease := range c.managedLeases() {
			lease.changed.notify()
		}
	} else if f.err != nil && c.life.Err() == nil {
		c.log.Warn("keyward: the login failed", "error", f.err)
	}
}

// pauseLogins answers callers with err for a while.
func (s *session) pauseLogins(err *Error, failures int) {
	s.failure, s.pause = err, deadline{s.client.now(), s.client.delay(refusedBackoff, failures, nil)}
}

func (s *session) acquire(old *token) (*token, *Error) {
	c, login := s.client, s.client.settings.login
	credential, err := login.readCredential()
	if err != nil {
		return nil, err
	}
	if login.method == methodToken {
		if old != nil && old.value() == credential {
			return old, nil
		}
		return &token{value: hide(credential), end: deadline{c.now(), forever}, next: stepLookUp}, nil
	}
	var response authResponse
	done, err := c.send(c.life, request{
		path: "auth/" + escape(login.mount) + "/login", body: login.body(credential), result: &response,
		secrets: []string{credential}, anonymous: true, keepTrying: oneRound,
	})
	if err != nil {
		if !err.transient() && err.Status != 0 {
			err.Kind, err.message = ErrUnauthenticated, "the login was refused: "+err.message
		}
		return nil, err
	}
	t := &token{value: hide(response.Auth.Token), issued: done.sent, end: deadline{done.sent, forever}}
	if response.Auth.TTL > 0 {
		s.schedule(t, deadline{done.sent, seconds(response.Auth.TTL)}, response.Auth.Renewable)
	}
	return t, nil
}

func (s *session) schedule(t *token, end deadline, renewable bool) {
	t.end, t.due, t.failures, t.next = end, s.client.renewal(end), 0, stepReplace
	if renewable {
		t.next = stepRenew
	}
}

// accepted corrects the state of a given token that seemed to have ended. Its entity may have been enabled again,
// another process may have renewed it, or the clock may have jumped.
func (s *session) accepted(t *token, sent instant) {
	if s.client.settings.login.method != methodToken {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	t.rejected = false
	if t.end.reached(sent) {
		t.end, t.next, t.due = deadline{sent, forever}, stepLookUp, deadline{}
	}
}

// reject purges the cache once for each token, so that the reads after the purge cannot cause the next one.
func (s *session) reject(t *token, err *Error) {
	s.mu.Lock()
	isNews := t == s.current && !t.rejected
	if isNews && s.client.settings.login.method != methodToken {
		// Tokens with few uses, or bound to another network, must not cause logins in a loop.
		if s.shortLived++; s.client.now().since(t.issued) >= shortLife {
			s.shortLived = 0
		} else if s.shortLived > shortLivedMax {
			s.pauseLogins(err, s.shortLived-shortLivedMax-1)
		}
	}
	t.rejected = true
	s.mu.Unlock()
	if isNews {
		s.client.log.Warn("keyward: the server rejected the token")
		s.client.cache.purge(everything)
	}
}

// followFile takes the new token that an agent has written, so that leases move to it before the old one ends.
func (s *session) followFile() {
	c, login := s.client, s.client.settings.login
	if login.method != methodToken || login.file == "" || !s.reread.reached(c.now()) || len(c.managedLeases()) == 0 {
		return
	}
	s.reread = deadline{c.now(), rereadInterval}
	old := s.latest()
	if text, err := login.readCredential(); err == nil && old != nil && text != old.value() {
		s.replace(c.life, old)
	}
}

// maintain takes the token's next step if it is due, and returns the time until it should be called again.
func (s *session) maintain() time.Duration {
	s.followFile()
	c := s.client
	s.mu.Lock()
	t, now := s.current, c.now()
	if !t.usable(now) || t.next == stepNone {
		s.mu.Unlock()
		return forever
	}
	step, left := t.next, t.due.left(now)
	s.mu.Unlock()
	if left > 0 {
		return left
	}

	var err *Error
	switch step {
	case stepLookUp:
		err = s.lookUp(t)
	case stepRenew:
		err = s.renew(t)
	default:
		_, err = s.replace(c.life, t)
	}
	if err != nil && step == stepRenew && c.life.Err() == nil {
		c.log.Warn("keyward: cannot renew the token", "error", err)
		if err.tokenRejected {
			s.reject(t, err)
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case step == stepReplace || err != nil && err.transient():
		t.due = deadline{c.now(), c.delay(backgroundBackoff, t.failures, err)}
		t.failures++
	case err != nil && step == stepLookUp:
		t.next = stepNone
	case err != nil:
		t.next = stepReplace
	}
	return 0
}

func (s *session) lookUp(t *token) *Error {
	var response lookupResponse
	done, err := s.client.send(s.client.life, request{
		method: http.MethodGet, path: "auth/token/lookup-self", result: &response, withToken: t, keepTrying: oneRound,
	})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if data := response.Data; data.TTL > 0 || data.ExpireTime != nil {
		// The TTL is rounded down, so 0 with an expiry means less than a second.
		s.schedule(t, deadline{done.sent, max(seconds(data.TTL), time.Second/2)}, data.Renewable)
	} else {
		t.next = stepNone
	}
	return nil
}

func (s *session) renew(t *token) *Error {
	var response authResponse
	done, err := s.client.send(s.client.life, request{
		path: "auth/token/renew-self", body: object{}, result: &response, withToken: t, keepTrying: oneRound,
	})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	ttl := seconds(response.Auth.TTL)
	isCutShort := ttl < t.end.after
	if s.client.settings.login.method == methodToken {
		// No login replaces a given token, so its renewals go on while they move its end: its TTL may just be lower.
		isCutShort = isCutShort && (ttl-t.end.left(done.sent)).Abs() < endTolerance
	}
	s.schedule(t, deadline{done.sent, ttl}, response.Auth.Renewable && !isCutShort)
	if isCutShort {
		// Connections need the remaining time to leave the accounts that end with this token.
		t.due = deadline{}
	}
	return nil
}
