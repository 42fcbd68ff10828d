package keyward

import (
	"fmt"
	"testing"
	"time"
)

const (
	loginPath = "auth/approle/login"
	renewPath = "auth/token/renew-self"
)

func tokenFor(ttl int) handler {
	return answer(200, fmt.Sprintf(`{"auth":{"client_token":"t","lease_duration":%d,"renewable":true}}`, ttl))
}

func TestTokenIsRenewedThroughAFailureAndReplacedBeforeItsEnd(t *testing.T) {
	scenario(t, func(f *fake) {
		f.on(loginPath, tokenFor(30))
		f.script(renewPath, refuse(503, "SEALED"), tokenFor(30), tokenFor(9))
		f.gets(1, false)
		time.Sleep(19 * time.Second)
		equal(f, len(f.sent(renewPath)), 0)
		time.Sleep(2 * time.Second)
		equal(f, len(f.sent(renewPath)), 2)
		time.Sleep(19 * time.Second)
		equal(f, len(f.sent(loginPath)), 1)
		time.Sleep(time.Second)
		equal(f, len(f.sent(loginPath)), 2)
		equal(f, len(f.sent(renewPath)), 3)
	})
}

func TestRejectedTokenIsReplacedOnce(t *testing.T) {
	scenario(t, func(f *fake) {
		f.script(readPath, refuse(401, "INVALID_TOKEN"), f.read)
		f.gets(1, false)
		reads := f.sent(readPath)
		equal(f, len(reads), 2)
		equal(f, reads[len(reads)-1].Header.Get("X-Vault-Token"), "t2")
	})
}

func TestRefusalsCauseNoStormOfLogins(t *testing.T) {
	for _, path := range []string{loginPath, readPath} {
		scenario(t, func(f *fake) {
			f.on(path, refuse(401, "INVALID_TOKEN"))
			for range 100 {
				f.getFails(ErrUnauthenticated)
				time.Sleep(100 * time.Millisecond)
			}
			if logins := len(f.sent(loginPath)); logins > 7 {
				f.Errorf("%d logins in ten seconds", logins)
			}
		})
	}
}

func TestRevokedGivenTokenPurgesWithoutALoop(t *testing.T) {
	scenario(t, func(f *fake) {
		f.gets(1, false)
		f.on(readPath, refuse(401, "INVALID_TOKEN"))
		time.Sleep(10 * time.Minute)
		equal(f, len(f.sent(readPath)), 2)
		f.getFails(ErrUnauthenticated)
	}, WithLogin(Token("t")))
}

func TestOutcomeOfAWrite(t *testing.T) {
	lost, written := answer(0, ""), answer(200, `{"data":{"version":2}}`)
	for name, c := range map[string]struct {
		script   []handler
		kind     Kind
		unknown  bool
		attempts int
	}{
		"proved":        {[]handler{lost, written}, "", false, 2},
		"denied":        {[]handler{refuse(403, "ACCESS_DENIED")}, ErrDenied, false, 1},
		"denied later":  {[]handler{lost, refuse(403, "ACCESS_DENIED")}, ErrUnavailable, true, 2},
		"another token": {[]handler{lost, refuse(401, "INVALID_TOKEN"), written}, ErrUnavailable, true, 2},
		"not retryable": {[]handler{answer(503, `{"code":"UNAVAILABLE","retryable":false}`)}, ErrUnavailable, true, 1},
		"other JSON":    {[]handler{answer(200, `{}`), written}, "", false, 2},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(f *fake) {
				f.script("secret/data/db", c.script...)
				_, err := f.client.Put(f.Context(), "secret/db", object{"password": password})
				if c.kind == "" {
					succeeds(f, err)
				} else {
					equal(f, fails(f, err, c.kind).OutcomeUnknown, c.unknown)
				}
				sent := f.sent("secret/data/db")
				equal(f, len(sent), c.attempts)
				equal(f, sent[0].Header.Get("Idempotency-Key"), sent[len(sent)-1].Header.Get("Idempotency-Key"))
			})
		})
	}
}

func TestExecuteIsRepeatedOnlyIfItHadNoEffect(t *testing.T) {
	scenario(t, func(f *fake) {
		f.script("execute", refuse(503, "SEALED"), refuse(429, "RATE_LIMITED"), answer(0, ""))
		_, err := f.client.Execute(f.Context(), Call{Request: HTTPRequest{Method: "POST"}})
		equal(f, fails(f, err, ErrUnavailable).OutcomeUnknown, true)
		equal(f, len(f.sent("execute")), 3)
	})
}

func leaseOf(id string, maxExpiry int) handler {
	return answer(201, fmt.Sprintf(`{"lease_id":%q,"ttl_seconds":30,"renewable":true,"expires_at":"2030-01-01T00:00:00Z",
		"max_expires_at":"%d-01-01T00:00:00Z","data":{"username":%[1]q,"password":%[3]q}}`, id, maxExpiry, password))
}

func TestLeaseIsRenewedReplacedAndRevoked(t *testing.T) {
	scenario(t, func(f *fake) {
		f.script("leases", answer(0, ""), refuse(409, "ALREADY_DONE"), leaseOf("a", 2031), leaseOf("b", 2031), leaseOf("c", 2031))
		f.on("leases/a/renew", leaseOf("a", 2030))
		f.on("leases/c/revoke", answer(200, `{}`))
		lease, err := f.client.Lease(f.Context(), "database/app")
		succeeds(f, err)
		user := func() string { username, _, _ := lease.Credentials(f.Context()); return username }
		time.Sleep(39 * time.Second)
		equal(f, user(), "a")
		time.Sleep(2 * time.Second)
		equal(f, user(), "b")
		f.emit("lease_revoked", object{"lease_id": "b"})
		equal(f, user(), "c")
		succeeds(f, f.client.Close())
		equal(f, len(f.sent("leases/a/revoke")), 0)
		equal(f, len(f.sent("leases/c/revoke")), 1)
	})
}

func TestLeaseIsServedInAnOutageUntilItExpires(t *testing.T) {
	scenario(t, func(f *fake) {
		f.script("leases", leaseOf("a", 2031), refuse(503, "SEALED"))
		f.on("leases/a/renew", silence)
		lease, err := f.client.Lease(f.Context(), "database/app")
		succeeds(f, err)
		time.Sleep(29 * time.Second)
		_, _, err = lease.Credentials(f.Context())
		succeeds(f, err)
		time.Sleep(time.Second)
		_, _, err = lease.Credentials(f.Context())
		fails(f, err, ErrUnavailable)
	})
}

func givenTokenFor(f *fake, ttl int) {
	f.on("auth/token/lookup-self", answer(200, fmt.Sprintf(`{"data":{"ttl":%d,"renewable":true}}`, ttl)))
	f.on(renewPath, tokenFor(ttl))
}

func TestGivenTokenIsStillManagedAfterTheClockJumpedPastItsEnd(t *testing.T) {
	scenario(t, func(f *fake) {
		givenTokenFor(f, 30)
		f.on("leases", leaseOf("a", 2031))
		f.on("leases/a/renew", leaseOf("a", 2031))
		lease, err := f.client.Lease(f.Context(), "database/app")
		succeeds(f, err)
		time.Sleep(time.Second)
		f.wall.Add(int64(time.Hour))
		time.Sleep(25 * time.Second)
		equal(f, len(f.sent(renewPath)), 1)
		equal(f, len(f.sent("leases")), 2)
		_, _, err = lease.Credentials(f.Context())
		succeeds(f, err)
	}, WithLogin(Token("t")))
}

func TestGivenTokenIsRenewedAfterItsTTLWasLowered(t *testing.T) {
	scenario(t, func(f *fake) {
		givenTokenFor(f, 90)
		f.on(renewPath, tokenFor(15))
		f.gets(1, false)
		time.Sleep(95 * time.Second)
		equal(f, len(f.sent(renewPath)), 4)
	}, WithLogin(Token("t")))
}

func TestGivenTokenIsNotRenewedAtItsMaximumTTL(t *testing.T) {
	scenario(t, func(f *fake) {
		givenTokenFor(f, 90)
		f.on(renewPath, tokenFor(30))
		f.gets(1, false)
		time.Sleep(89 * time.Second)
		equal(f, len(f.sent(renewPath)), 1)
	}, WithLogin(Token("t")))
}

func TestRenewalsBackOffInAnOutageAndEndInALogin(t *testing.T) {
	scenario(t, func(f *fake) {
		f.on(loginPath, tokenFor(300))
		f.on(renewPath, answer(0, ""))
		f.gets(1, false)
		time.Sleep(6 * time.Minute)
		equal(f, len(f.sent(renewPath)), 11)
		equal(f, len(f.sent(loginPath)), 2)
	})
}

func TestMountIsCheckedBeforeAWrite(t *testing.T) {
	const lookup = "sys/internal/ui/mounts/kv"
	for name, c := range map[string]struct {
		mount           handler
		kind            Kind
		lookups, writes int
	}{
		"version 2":    {answer(200, `{"data":{"options":{"version":"2"}}}`), "", 1, 1},
		"version 1":    {answer(200, `{"data":{"options":{"version":"1"}}}`), ErrInvalid, 3, 0},
		"other engine": {answer(200, `{"data":{"options":null}}`), ErrInvalid, 3, 0},
		"denied":       {refuse(403, "ACCESS_DENIED"), "", 3, 1},
		"lost":         {answer(0, ""), ErrUnavailable, 3, 0},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(f *fake) {
				f.on(lookup, c.mount)
				f.on("kv/data/db", answer(200, `{"data":{"version":2}}`))
				f.on("kv/aliases/db", answer(200, `{"data":{"aliases":{}}}`))
				_, putErr := f.client.Put(f.Context(), "kv/db", object{"password": password})
				_, listErr := f.client.Aliases(f.Context(), "kv/db")
				for _, err := range []error{putErr, listErr, f.client.SetAlias(f.Context(), "kv/db", "next", 1, 0)} {
					if c.kind == "" {
						succeeds(f, err)
					} else {
						equal(f, fails(f, err, c.kind).OutcomeUnknown, false)
					}
				}
				equal(f, len(f.sent(lookup)), c.lookups)
				equal(f, len(f.sent("kv/data/db")), c.writes)
				equal(f, len(f.sent("kv/aliases/db")), 2*c.writes)
			}, WithRetryTime(0))
		})
	}
}

func TestPutPurgesTheSecretOfAnExternalStore(t *testing.T) {
	scenario(t, func(f *fake) {
		const uri = "openbao+kv2://legacy/db"
		_, err := f.client.Get(f.Context(), uri)
		succeeds(f, err)
		f.version.Store(2)
		f.on("legacy/data/db", answer(200, `{"data":{"version":2}}`))
		_, err = f.client.Put(f.Context(), "legacy/db", object{})
		succeeds(f, err)
		secret, _ := f.client.Get(f.Context(), uri)
		equal(f, secret.Version(), 2)
	})
}
