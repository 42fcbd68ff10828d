package keyward

import (
	"cmp"
	"context"
	"net/http"
	"time"
)

// UnlimitedUses as [GrantOptions.MaxUses] asks for a grant with any number of uses.
const UnlimitedUses = -1

// GrantOptions are the terms of a grant. Zero values leave the choice to the server.
type GrantOptions struct {
	Action      string        // "read", the default, or "use" for [Client.Execute]
	Purpose     string        // by default the client's
	TTL         time.Duration // rounded up to seconds
	MaxUses     int           // by default 1
	Destination *Destination  // the only one, for "use"
}

// A Destination is where a grant lets a secret be sent.
type Destination struct {
	Connector string `json:"connector"`
	Host      string `json:"host"`
	Port      int    `json:"port"`
}

// A Grant is a short-lived right to one secret. It is bound to a key in its client's memory, and never prints its handle.
type Grant struct {
	ID         string
	ExpiresAt  time.Time
	Thumbprint string // of the key that it is bound to

	client *Client
	ref    reference
	handle hidden[string]
}

type grantResponse struct {
	ID        string `json:"grant_id"`
	Handle    string
	ExpiresAt time.Time `json:"expires_at"`
	Cnf       struct{ Jkt string }
}

func (r *grantResponse) complete() bool {
	return segmentPattern.MatchString(r.ID) && r.Handle != "" && isVisibleASCII(r.Handle)
}

// Grant issues a grant for a secret.
func (c *Client) Grant(ctx context.Context, reference string, options GrantOptions) (*Grant, error) {
	ref, err := parseReference(reference)
	if err != nil {
		return nil, err
	}
	if options.TTL < 0 || options.MaxUses < UnlimitedUses {
		return nil, configError("the TTL and the uses of a grant cannot be negative")
	}
	body := object{"uri": ref.uri()}.with("action", options.Action).with("purpose", cmp.Or(options.Purpose, c.settings.purpose))
	if options.TTL > 0 {
		body["ttl_seconds"] = roundUp(options.TTL, time.Second)
	}
	if options.MaxUses == UnlimitedUses {
		body["max_uses"] = nil
	} else if options.MaxUses > 0 {
		body["max_uses"] = options.MaxUses
	}
	if options.Destination != nil {
		body["destination"] = options.Destination
	}
	var r grantResponse
	if _, err := c.issue(ctx, request{path: "grants", body: body, result: &r, proof: true}); err != nil {
		return nil, err
	}
	return &Grant{ID: r.ID, ExpiresAt: r.ExpiresAt, Thumbprint: r.Cnf.Jkt, client: c, ref: ref, handle: hide(r.Handle)}, nil
}

func roundUp(d, unit time.Duration) int64 { return int64((min(d, forever) + unit - 1) / unit) }

// Read takes one use of the grant. The value is never cached.
func (g *Grant) Read(ctx context.Context) (Secret, error) {
	var response readResponse
	_, err := g.client.call(ctx, request{
		path: "secrets/read", body: object{"uri": g.ref.uri()}, header: http.Header{"Keyward-Grant": {g.handle()}},
		secrets: []string{g.handle()}, result: &response, proof: true, repetition: repeatIfUnsent,
	})
	if err != nil {
		return Secret{}, err
	}
	return Secret{content: response.content(g.ref)}, nil
}

// Revoke ends the grant. It also succeeds if the grant has ended already.
func (g *Grant) Revoke(ctx context.Context) error {
	_, err := g.client.call(ctx, request{method: http.MethodDelete, path: "grants/" + g.ID})
	return err.orNil()
}

// String names the grant's id and its secret.
func (g *Grant) String() string { return "keyward.Grant(" + g.ID + ", " + g.ref.uri() + ")" }

// GoString is the same as String.
func (g *Grant) GoString() string { return g.String() }
