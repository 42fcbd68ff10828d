package keyward

import "context"

// A CanaryOutcome is the result of [Client.Canary].
type CanaryOutcome string

// The outcomes of a canary.
const (
	CanaryPassed CanaryOutcome = "passed"
	CanaryFailed CanaryOutcome = "failed"
	CanaryNone   CanaryOutcome = "none" // no rotation of the secret is in its canary
)

// Canary reads the alias next without the cache, calls probe with it, and reports to the rotation whether probe
// returned nil. The probe's error is neither sent nor returned.
func (c *Client) Canary(ctx context.Context, reference string, probe func(context.Context, Secret) error) (CanaryOutcome, error) {
	ref, err := parseReference(reference)
	if err != nil {
		return "", err
	}
	if probe == nil || ref.selector != "" && ref.alias() != "next" {
		return "", configError("Canary needs a probe, and a reference without a version or alias")
	}
	ref.selector = "?alias=next"
	var response readResponse
	if _, err := c.call(ctx, c.readRequest(ref, &response)); err != nil {
		if err.Kind == ErrNotFound && err.Code != "SECRET_NOT_FOUND" && err.Code != "SECRET_KEY_NOT_FOUND" {
			return CanaryNone, nil
		}
		return "", err
	}

	outcome, body := CanaryPassed, object{"uri": ref.base, "ok": 1, "errors": 0}.with("purpose", c.settings.purpose)
	if probe(ctx, Secret{content: response.content(ref)}) != nil {
		outcome, body["ok"], body["errors"] = CanaryFailed, 0, 1
	}
	switch _, err := c.call(ctx, request{path: "rotations/latest/report", body: body, repetition: repeatWithKey}); {
	case err == nil:
		return outcome, nil
	case err.Code == "ROTATION_NOT_FOUND" || err.Code == "ROTATION_STATE_CONFLICT":
		return CanaryNone, nil
	default:
		return "", err
	}
}
