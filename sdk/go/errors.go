package keyward

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// A Kind is the class of an [Error]. Test for it with errors.Is(err, keyward.ErrDenied).
type Kind string

// The kinds of error. Only ErrUnavailable is transient.
const (
	ErrConfiguration   Kind = "configuration"   // an invalid setting, argument or reference, or a closed client
	ErrUnavailable     Kind = "unavailable"     // no usable response, or the caller's context ended
	ErrUnauthenticated Kind = "unauthenticated" // the token, login or grant was rejected
	ErrDenied          Kind = "denied"          // a policy does not permit the request
	ErrNotFound        Kind = "not_found"       // the secret, version or key is missing, disabled or deleted
	ErrConflict        Kind = "conflict"        // the state is not the expected one, or the change would do harm
	ErrInvalid         Kind = "invalid"         // the server rejected the request for another reason
)

// Error returns the name of the kind.
func (k Kind) Error() string { return string(k) }

// An Error says why a call failed. Neither it nor its cause contains a value or a token.
// Concurrent callers may receive the same Error, so do not change it.
type Error struct {
	Kind       Kind
	Status     int    // the HTTP status, or 0 without a response
	Code       string // the server's stable name of the error, such as ACCESS_DENIED
	Hint       string // the server's advice
	RequestID  string // the request in the audit log
	DecisionID string // the argument for `keyward authz explain`

	// Findings is the harm for which the server has refused a change.
	Findings []Finding

	// OutcomeUnknown says that the request may have taken effect.
	OutcomeUnknown bool

	message       string
	cause         error
	retryAfter    time.Duration
	mayHaveActed  bool // the server may have carried out this attempt
	notRetryable  bool // the server said so
	tokenRejected bool
	untrusted     bool // the server's certificate failed verification
}

// Error returns the kind, the server's explanation and its hint.
func (e *Error) Error() string {
	text := "keyward: " + string(e.Kind) + ": " + e.message
	if e.Code != "" {
		text += " (" + e.Code + ")"
	}
	if e.Hint != "" {
		text += "; hint: " + e.Hint
	}
	if e.OutcomeUnknown {
		text += "; the request may have taken effect"
	}
	return text
}

// Is reports whether target is the error's [Kind].
func (e *Error) Is(target error) bool { return target == error(e.Kind) }

// Unwrap returns the error of the context, the file, the network or the certificate check, if there is one.
func (e *Error) Unwrap() error { return e.cause }

func (e *Error) transient() bool { return e.Kind == ErrUnavailable }

// orNil keeps a nil pointer from becoming an error that is not nil.
func (e *Error) orNil() error {
	if e == nil {
		return nil
	}
	return e
}

func (e *Error) withUnknownOutcome() *Error {
	unknown := *e
	unknown.Kind, unknown.OutcomeUnknown = ErrUnavailable, true
	return &unknown
}

func configError(format string, args ...any) *Error {
	return &Error{Kind: ErrConfiguration, message: fmt.Sprintf(format, args...)}
}

func errClosed() *Error { return configError("the client is closed") }

// malformed is the error for a response that Keyward does not send. Its text is left out: it could hold a value.
func malformed(status int, problem string) *Error {
	message := fmt.Sprintf("the response with status %d %s", status, problem)
	return &Error{Kind: ErrUnavailable, Status: status, message: message, mayHaveActed: true}
}

const (
	errorTextMax  = 1024
	retryAfterMax = 5 * time.Minute
)

// refusal reads a problem document of the native API, or an error of Vault's paths.
func refusal(status int, header http.Header, body []byte) *Error {
	var doc struct {
		Code, Title, Detail, Hint string
		RequestID                 string `json:"request_id"`
		DecisionID                string `json:"decision_id"`
		Retryable                 *bool
		Errors                    []any
		Findings                  []Finding
	}
	if json.Unmarshal(body, &doc) != nil || doc.Code == "" && doc.Errors == nil {
		e := malformed(status, "is not an error document of Keyward")
		e.retryAfter = retryAfter(header)
		return e
	}
	var parts []string
	for _, part := range append([]any{doc.Title, doc.Detail}, doc.Errors...) {
		if text, _ := part.(string); text != "" {
			parts = append(parts, text)
		}
	}
	if parts == nil {
		parts = []string{"the server responded with status " + strconv.Itoa(status)}
	}
	e := &Error{
		Kind:         kindOf(status),
		Status:       status,
		Code:         oneLine(cmp.Or(doc.Code, header.Get("Keyward-Code"))),
		Hint:         oneLine(cmp.Or(doc.Hint, header.Get("Keyward-Hint"))),
		DecisionID:   oneLine(cmp.Or(doc.DecisionID, header.Get("Keyward-Decision"))),
		RequestID:    oneLine(doc.RequestID),
		message:      oneLine(strings.Join(parts, ": ")),
		retryAfter:   retryAfter(header),
		notRetryable: doc.Retryable != nil && !*doc.Retryable,
	}
	for _, found := range doc.Findings {
		found.Text, found.Remedy = oneLine(found.Text), oneLine(found.Remedy)
		e.Findings = append(e.Findings, found)
	}
	cause := header.Get("Keyward-Cause")
	if header.Get("Keyward-Code") == "" {
		var code string
		code, cause = implied(status, header, parts)
		e.Code = cmp.Or(e.Code, code)
	}
	switch {
	// Other codes with status 401 are about a grant or a proof, and say nothing against the token.
	case e.Code == "INVALID_TOKEN", e.Code == "" && status == 401:
		e.Kind, e.tokenRejected = ErrUnauthenticated, true
	case e.Code == "CAS_MISMATCH", e.Code == "ALIAS_CAS_MISMATCH":
		e.Kind = ErrConflict
	}
	e.notRetryable = e.notRetryable || cause == "STORE_UNCONFIRMED"
	isUnchanged := slices.Contains(withoutEffect, e.Code) || slices.Contains(withoutEffect, cause)
	e.mayHaveActed = status >= 500 && e.transient() && !isUnchanged
	return e
}

// withoutEffect has the codes and causes of a 5xx that certainly changed nothing.
var withoutEffect = []string{
	"SEALED", "AUDIT_UNAVAILABLE", "REPLAY_STORE_FULL", "EGRESS_CONNECT_FAILED", "EGRESS_TLS_FAILED",
	"NO_LEADER", "REPLICA_CUT_OFF", "IDEMPOTENCY_LIMIT",
}

// words has the starts of the messages of Vault, OpenBao and Keyward 0.22, which send no Keyward-Code.
var words = []struct {
	status             int
	start, code, cause string
}{
	{400, "check-and-set parameter did not match", "CAS_MISMATCH", ""},
	{400, "alias does not point to the expected version", "ALIAS_CAS_MISMATCH", ""},
	{403, "invalid token", "INVALID_TOKEN", ""},
	{503, "Vault is sealed", "SEALED", ""},
	{503, "the audit record could not be written", "AUDIT_UNAVAILABLE", ""},
	{503, "an audit sink is down", "AUDIT_UNAVAILABLE", ""},
	{503, "there is no leader", "", "NO_LEADER"},
	{503, "this replica is cut off", "", "REPLICA_CUT_OFF"},
	{503, "too many writes with an Idempotency-Key", "", "IDEMPOTENCY_LIMIT"},
	{503, "the store did not confirm", "", "STORE_UNCONFIRMED"},
}

// implied returns the code and the cause of a response that has no Keyward-Code.
func implied(status int, header http.Header, messages []string) (code, cause string) {
	// Only the challenge of RFC 9449 tells a refused proof from a refused token.
	for _, challenge := range []string{"use_dpop_nonce", "invalid_dpop_proof"} {
		if status == 401 && strings.Contains(header.Get("WWW-Authenticate"), challenge) {
			return strings.ToUpper(challenge), ""
		}
	}
	const separator = "\n\t* " // of the errors in one of Vault's lists
	for text := range strings.SplitSeq(strings.Join(messages, separator), separator) {
		for _, row := range words {
			if row.status == status && strings.HasPrefix(text, row.start) {
				return row.code, row.cause
			}
		}
	}
	return "", ""
}

func kindOf(status int) Kind {
	switch {
	case status == 408, status == 429, status >= 500 && status != 501:
		return ErrUnavailable
	case status == 401:
		return ErrUnauthenticated
	case status == 403:
		return ErrDenied
	case status == 404, status == 410:
		return ErrNotFound
	case status == 409:
		return ErrConflict
	}
	return ErrInvalid
}

func retryAfter(header http.Header) time.Duration {
	n, err := strconv.ParseUint(header.Get("Retry-After"), 10, 32)
	if err != nil {
		return 0
	}
	return min(seconds(float64(n)), retryAfterMax)
}

// oneLine makes the server's text safe for a log.
func oneLine(text string) string {
	text = strings.ToValidUTF8(text[:min(len(text), errorTextMax)], "")
	return strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }), " ")
}
