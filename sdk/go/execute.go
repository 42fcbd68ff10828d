package keyward

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"reflect"
	"time"
)

// A Call is a request that the server makes with secrets that the caller does not see.
type Call struct {
	Connector string          // "http", the default, "sql", "ldap" or "ssh"
	Request   any             // an [HTTPRequest], or a value with the JSON of the connector's request
	Slots     map[string]Slot // the secrets, by the names that templates use
	Purpose   string          // by default the client's
	Timeout   time.Duration   // for the destination; the client waits this much longer than its own timeout
	Response  ResponseOptions
	Capture   *Capture
}

// A Slot names a secret of a call.
type Slot struct {
	Reference string
	Grant     *Grant         // for the action "use", if the call should take one of its uses
	Optional  bool           // a denied or missing secret leaves the slot unset
	Sign      map[string]any // the parameters of a signature, if the key signs the request instead of being sent
}

// An HTTPRequest is the request of the HTTP connector. In the URL and in templates, {{slot:NAME}} stands for a secret.
type HTTPRequest struct {
	Method  string   `json:"method"`
	URL     string   `json:"url"`
	Headers []Header `json:"headers,omitempty"`
	Body    Body     `json:"body,omitzero"`
}

// A Header has a value, which is sent as it is, or a template.
type Header struct {
	Name     string `json:"name"`
	Value    string `json:"value,omitempty"`
	Template string `json:"template,omitempty"`
}

// A Body has a value, which is sent as it is, a template, or bytes.
type Body struct {
	Value    string `json:"value,omitempty"`
	Template string `json:"template,omitempty"`
	Bytes    []byte `json:"base64,omitempty"`
}

// ResponseOptions say how much of the destination's response is returned.
type ResponseOptions struct {
	Mode      string   `json:"mode,omitempty"`       // "redacted", the default, "json_allow" or "status_only"
	JSONAllow []string `json:"json_allow,omitempty"` // JSON Pointers to the only values to return
	Headers   []string `json:"headers,omitempty"`    // the names of the headers to return
	MaxBytes  int      `json:"max_bytes,omitempty"`
}

// A Capture stores a value of the response in a secret.
type Capture struct {
	Pointer string // a JSON Pointer
	To      string // a reference with a key
}

// An Answer is the destination's response, without the secrets.
type Answer struct {
	ExecutionID     string
	Status          int // also that of an error or a redirect
	Headers         map[string][]string
	Body            []byte
	BodyEncoding    string // "json", "text", "base64" (Body is decoded) or "suppressed"
	Truncated       bool
	Redactions      map[string]int // by slot
	SlotsUnset      []string
	CapturedVersion int
}

type executeResponse struct {
	ExecutionID  string `json:"execution_id"`
	Status       int
	Headers      map[string][]string
	Body         json.RawMessage
	BodyEncoding string `json:"body_encoding"`
	Truncated    bool
	Redactions   map[string]int
	SlotsUnset   []string `json:"slots_unset"`
	Captured     struct{ Version int }
}

func (r *executeResponse) complete() bool {
	_, err := r.body()
	return r.ExecutionID != "" && err == nil
}

func (r *executeResponse) body() ([]byte, error) {
	switch r.BodyEncoding {
	case "json":
		return r.Body, nil
	case "text":
		return []byte(jsonText(r.Body)), nil
	case "base64":
		return base64.StdEncoding.DecodeString(jsonText(r.Body))
	}
	return nil, nil
}

// Execute has the server make a call. It is repeated only if it certainly had no effect;
// after a lost response the error has [Error.OutcomeUnknown].
func (c *Client) Execute(ctx context.Context, call Call) (*Answer, error) {
	body, err := c.callBody(call)
	if err != nil {
		return nil, err
	}
	var captured reference
	if call.Capture != nil {
		if captured, err = parseReference(call.Capture.To); err != nil {
			return nil, err
		}
		body["capture"] = object{"pointer": call.Capture.Pointer, "to": captured.uri()}
	}
	var r executeResponse
	_, err = c.call(ctx, request{
		path: "execute", body: body, result: &r, proof: body["grants"] != nil,
		repetition: repeatIfUnsent, isLong: true, extraTime: min(call.Timeout, forever),
	})
	if call.Capture != nil {
		c.afterChange(captured, err)
	}
	if err != nil {
		return nil, err
	}
	content, _ := r.body()
	return &Answer{
		ExecutionID: r.ExecutionID, Status: r.Status, Headers: r.Headers, Body: content, BodyEncoding: r.BodyEncoding,
		Truncated: r.Truncated, Redactions: r.Redactions, SlotsUnset: r.SlotsUnset, CapturedVersion: r.Captured.Version,
	}, nil
}

func (c *Client) callBody(call Call) (object, *Error) {
	if call.Request == nil || call.Timeout < 0 {
		return nil, configError("a call needs a request, and a timeout that is not negative")
	}
	if err := checkEncodable(reflect.ValueOf(call.Request), 0); err != nil {
		return nil, err
	}
	slots, grants := object{}, object{}
	purpose := call.Purpose
	for name, slot := range call.Slots {
		ref, err := parseReference(slot.Reference)
		if err != nil {
			return nil, err
		}
		member := object{"uri": ref.uri()}
		if slot.Optional {
			member["required"] = false
		}
		if slot.Sign != nil {
			member["sign"] = slot.Sign
		}
		slots[name] = member
		if slot.Grant != nil {
			if slot.Grant.client != c {
				return nil, configError("a grant works only with the client that issued it")
			}
			grants[name] = slot.Grant.handle()
		}
	}
	body := object{"connector": cmp.Or(call.Connector, "http"), "request": call.Request, "slots": slots, "response": call.Response}
	if len(grants) > 0 {
		body["grants"] = grants // each has its own purpose
	} else {
		purpose = cmp.Or(purpose, c.settings.purpose)
	}
	if call.Timeout > 0 {
		body["timeout_ms"] = roundUp(call.Timeout, time.Millisecond)
	}
	return body.with("purpose", purpose), nil
}
