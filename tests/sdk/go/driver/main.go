// Driver lets the scenario suite use the Go library: one JSON request for each line of input, one answer for each.
package main

import (
	"bytes"
	"context"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"keyward.example/keyward"
)

type object = map[string]any

type request struct {
	Op, Ref, Name, Role, Alias, Action, Purpose string
	Callers, Version, Expected                  int
	Monotonic, Wall                             float64
	Data                                        object
	CAS                                         *int
	Force                                       []keyward.Harm
	Pass                                        bool
	Grants                                      map[string]string

	CacheTTL             *float64 `json:"cache_ttl_seconds"`
	MaxStale             *float64 `json:"max_stale_seconds"`
	Timeout              *float64 `json:"timeout_seconds"`
	Retry                *float64 `json:"retry_seconds"`
	FailOpen             *bool    `json:"fail_open_on_refresh_error"`
	FailOpenOnRevocation bool     `json:"fail_open_on_explicit_revocation"`
	TTL                  float64  `json:"ttl_seconds"`
	MaxUses              int      `json:"max_uses"`

	Request struct {
		Connector, Purpose string
		Request            json.RawMessage
		Slots              map[string]struct{ URI string }
		Response           keyward.ResponseOptions
		TimeoutMS          float64 `json:"timeout_ms"`
	}
}

type driver struct {
	client          *keyward.Client
	monotonic, wall atomic.Int64
	last            map[string]keyward.Secret
	pools           map[string]keyward.CredentialsFunc
	grants          map[string]*keyward.Grant
	leases          map[string]*keyward.Lease

	mu      sync.Mutex
	watched map[string][]object
}

func main() {
	d := &driver{
		last: map[string]keyward.Secret{}, grants: map[string]*keyward.Grant{},
		leases: map[string]*keyward.Lease{}, watched: map[string][]object{},
	}
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	input.UseNumber()
	for {
		var r request
		if err := input.Decode(&r); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		result, err := d.handle(context.Background(), r)
		answer := object{"ok": result}
		if err != nil {
			answer = object{"error": describeError(err)}
		}
		if err := output.Encode(answer); err != nil {
			log.Fatal(err)
		}
	}
}

func (d *driver) handle(ctx context.Context, r request) (any, error) {
	switch r.Op {
	case "open":
		return d.open(r)
	case "get":
		secret, err := d.client.Get(ctx, r.Ref)
		if err == nil {
			d.last[r.Ref] = secret
		}
		return describeSecret(secret, err)
	case "get_many":
		return together(r.Callers, func() (keyward.Secret, error) { return d.client.Get(ctx, r.Ref) }), nil
	case "invalidate":
		return together(r.Callers, func() (keyward.Secret, error) { return d.client.Invalidate(ctx, d.last[r.Ref]) }), nil
	case "advance":
		d.monotonic.Add(int64(seconds(r.Monotonic)))
		d.wall.Add(int64(seconds(r.Wall)))
		return nil, nil
	case "watch":
		return nil, d.client.Watch(ctx, r.Ref, func(secret keyward.Secret, err error) {
			call := object{"value": revealed(secret)}
			if err != nil {
				call = object{"error": describeError(err)["kind"]}
			}
			d.mu.Lock()
			defer d.mu.Unlock()
			d.watched[r.Ref] = append(d.watched[r.Ref], call)
		})
	case "watched":
		d.mu.Lock()
		defer d.mu.Unlock()
		return append([]object{}, d.watched[r.Ref]...), nil
	case "credentials":
		if d.pools[r.Ref] == nil {
			d.pools[r.Ref] = d.client.Credentials(r.Ref)
		}
		return describeAccount(d.pools[r.Ref](ctx))
	case "put":
		if r.CAS != nil {
			return d.client.CompareAndPut(ctx, r.Ref, r.Data, *r.CAS, r.Force...)
		}
		return d.client.Put(ctx, r.Ref, r.Data, r.Force...)
	case "set_alias":
		return nil, d.client.SetAlias(ctx, r.Ref, r.Alias, r.Version, r.Expected, r.Force...)
	case "aliases":
		return d.client.Aliases(ctx, r.Ref)
	case "grant":
		options := keyward.GrantOptions{Action: r.Action, Purpose: r.Purpose, TTL: seconds(r.TTL), MaxUses: r.MaxUses}
		grant, err := d.client.Grant(ctx, r.Ref, options)
		if err != nil {
			return nil, err
		}
		d.grants[r.Name] = grant
		return object{"id": grant.ID, "bound": grant.Thumbprint != "", "text": printed(grant)}, nil
	case "grant_read":
		return describeSecret(d.grants[r.Name].Read(ctx))
	case "grant_revoke":
		return nil, d.grants[r.Name].Revoke(ctx)
	case "execute":
		return d.execute(ctx, r)
	case "lease":
		lease, err := d.client.Lease(ctx, r.Role)
		if err != nil {
			return nil, err
		}
		d.leases[r.Name] = lease
		return object{"text": printed(lease)}, nil
	case "lease_credentials":
		return describeAccount(d.leases[r.Name].Credentials(ctx))
	case "lease_close":
		return nil, d.leases[r.Name].Close(ctx)
	case "canary":
		var seen any
		outcome, err := d.client.Canary(ctx, r.Ref, func(_ context.Context, secret keyward.Secret) error {
			if seen = revealed(secret); !r.Pass {
				return errors.New("the probe failed")
			}
			return nil
		})
		return object{"outcome": outcome, "value": seen}, err
	case "close":
		return nil, d.client.Close()
	}
	log.Fatalf("unknown op %q", r.Op)
	return nil, nil
}

func (d *driver) open(r request) (any, error) {
	origin := time.Now()
	options := []keyward.Option{
		keyward.WithPurpose(r.Purpose),
		keyward.WithFailOpenOnExplicitRevocation(r.FailOpenOnRevocation),
		keyward.WithClock(func() (time.Duration, time.Time) {
			return time.Since(origin) + time.Duration(d.monotonic.Load()), time.Now().Add(time.Duration(d.wall.Load()))
		}),
	}
	add := func(option func(time.Duration) keyward.Option, value *float64) {
		if value != nil {
			options = append(options, option(seconds(*value)))
		}
	}
	add(keyward.WithCacheTTL, r.CacheTTL)
	add(keyward.WithMaxStale, r.MaxStale)
	add(keyward.WithTimeout, r.Timeout)
	add(keyward.WithRetryTime, r.Retry)
	if r.FailOpen != nil {
		options = append(options, keyward.WithFailOpenOnRefreshError(*r.FailOpen))
	}
	client, err := keyward.New(options...)
	if err != nil {
		return nil, err
	}
	d.client, d.pools = client, map[string]keyward.CredentialsFunc{}
	return object{"text": printed(client)}, nil
}

func (d *driver) execute(ctx context.Context, r request) (any, error) {
	call := keyward.Call{
		Connector: r.Request.Connector, Purpose: r.Request.Purpose, Request: r.Request.Request,
		Response: r.Request.Response, Timeout: seconds(r.Request.TimeoutMS / 1000), Slots: map[string]keyward.Slot{},
	}
	for name, slot := range r.Request.Slots {
		call.Slots[name] = keyward.Slot{Reference: slot.URI, Grant: d.grants[r.Grants[name]]}
	}
	answer, err := d.client.Execute(ctx, call)
	if err != nil {
		return nil, err
	}
	var body any
	if answer.BodyEncoding == "json" {
		body = json.RawMessage(answer.Body)
	} else if answer.Body != nil {
		body = string(answer.Body)
	}
	return object{"status": answer.Status, "body": body}, nil
}

// together releases concurrent callers at the same moment, and counts their results.
func together(callers int, call func() (keyward.Secret, error)) object {
	values, failures := map[string]int{}, 0
	var mu sync.Mutex
	var group sync.WaitGroup
	start := make(chan struct{})
	for range max(callers, 1) {
		group.Go(func() {
			<-start
			secret, err := call()
			value, _ := secret.Reveal()
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failures++
			} else {
				values[value]++
			}
		})
	}
	close(start)
	group.Wait()
	return object{"values": values, "errors": failures}
}

func seconds(n float64) time.Duration { return time.Duration(n * float64(time.Second)) }

func revealed(secret keyward.Secret) any {
	if value, err := secret.Reveal(); err == nil {
		return value
	}
	return nil
}

func orNull[T comparable](value T) any {
	if value == *new(T) {
		return nil
	}
	return value
}

func describeSecret(secret keyward.Secret, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	fields := object{}
	for _, key := range secret.Keys() {
		field, err := secret.Field(key)
		if err != nil {
			return nil, err
		}
		fields[key] = revealed(field)
	}
	return object{
		"value": revealed(secret), "fields": fields, "version": orNull(secret.Version()), "stale": secret.Stale(),
		"text": printed(secret),
	}, nil
}

func describeAccount(username, password string, err error) (any, error) {
	return object{"username": username, "password": password}, err
}

func describeError(err error) object {
	e, ok := errors.AsType[*keyward.Error](err)
	if !ok {
		log.Fatalf("the library returned an error of type %T", err)
	}
	var text strings.Builder
	for cause := error(e); cause != nil; cause = errors.Unwrap(cause) {
		text.WriteString(printed(cause))
	}
	findings := []object{}
	for _, found := range e.Findings {
		findings = append(findings, object{"kind": found.Kind, "variable": orNull(found.Variable), "id": found.ID})
	}
	return object{
		"kind": string(e.Kind), "code": orNull(e.Code), "status": orNull(e.Status), "hint": orNull(e.Hint),
		"findings": findings, "outcome_unknown": e.OutcomeUnknown, "text": text.String(),
	}
}

// printed joins all the ways in which Go prints, logs and encodes a value.
func printed(value any) string {
	var text bytes.Buffer
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q"} {
		fmt.Fprintf(&text, verb+"\n", value)
	}
	fmt.Fprintf(&text, "%+v\n", struct{ unexported any }{value})
	slog.New(slog.NewTextHandler(&text, nil)).Info("", "value", value)
	slog.New(slog.NewJSONHandler(&text, nil)).Info("", "value", value)
	fmt.Fprintln(&text, json.NewEncoder(&text).Encode(value), gob.NewEncoder(&text).Encode(value))
	return text.String()
}
