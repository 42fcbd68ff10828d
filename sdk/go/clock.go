package keyward

import (
	"context"
	"time"
)

// A Clock returns a reading that never decreases, from any origin, and the time of day.
// An age is the larger of the two differences, so neither a suspended machine nor a clock that is set back extends it.
// A Clock must be safe for concurrent use.
type Clock func() (monotonic time.Duration, wall time.Time)

// pollInterval is the longest that background work goes without a look at the clock, which may have jumped.
const pollInterval = time.Second

// forever exceeds every real duration, and leaves room for sums.
const forever = 50 * 365 * 24 * time.Hour

func systemClock() Clock {
	origin := time.Now()
	return func() (time.Duration, time.Time) {
		now := time.Now()
		return now.Sub(origin), now
	}
}

type instant struct{ monotonic, wall time.Duration }

func (c *Client) now() instant {
	monotonic, wall := c.settings.clock()
	return instant{monotonic, time.Duration(wall.UnixNano())}
}

func (now instant) since(earlier instant) time.Duration {
	return max(now.monotonic-earlier.monotonic, now.wall-earlier.wall)
}

// A deadline is reached when either reading of the clock reaches it. The zero value has always been reached.
type deadline struct {
	from  instant
	after time.Duration
}

func (d deadline) left(now instant) time.Duration {
	if d.after <= 0 {
		return 0
	}
	return d.after - now.since(d.from)
}

func (d deadline) reached(now instant) bool { return d.left(now) <= 0 }

// seconds converts a number from the server, which may be negative or huge.
func seconds(n float64) time.Duration {
	return time.Duration(min(max(n, 0), forever.Seconds()) * float64(time.Second))
}

// jittered returns d less up to a quarter.
func (c *Client) jittered(d time.Duration) time.Duration {
	return d - time.Duration(c.settings.random()*float64(d/4))
}

// renewal returns the time to renew a token or lease.
func (c *Client) renewal(end deadline) deadline {
	return deadline{end.from, c.jittered(end.after / 3 * 2)}
}

// A backoff doubles a wait with each failure.
type backoff struct{ first, limit time.Duration }

var (
	callBackoff       = backoff{100 * time.Millisecond, 5 * time.Second}
	backgroundBackoff = backoff{500 * time.Millisecond, 15 * time.Second}
	streamBackoff     = backoff{100 * time.Millisecond, 15 * time.Second}
)

// delay returns the wait after this many earlier failures and err, which may be nil.
func (c *Client) delay(b backoff, failures int, err *Error) time.Duration {
	wait := c.jittered(min(b.first<<min(failures, 16), b.limit))
	if err != nil {
		return max(wait, err.retryAfter)
	}
	return wait
}

// A signal wakes one goroutine. Several notifications may count as one.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

func (s signal) notify() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// sleep waits for d of real time, or for wake, which may be nil. It returns whether ctx is still live.
func sleep(ctx context.Context, d time.Duration, wake signal) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-wake:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// repeat calls step until ctx ends: after the wait that it returns, after wake, and at least once a second.
func repeat(ctx context.Context, wake signal, step func() time.Duration) {
	for ctx.Err() == nil {
		sleep(ctx, min(step(), pollInterval), wake)
	}
}
