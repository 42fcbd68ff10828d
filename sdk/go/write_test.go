package keyward

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"
)

const writePath = "secret/data/prod/db"

func (f *fake) putFails() *Error {
	f.Helper()
	_, err := f.client.Put(f.Context(), "secret/prod/db", object{"password": password})
	return fails(f, err, ErrUnavailable)
}

func TestFailedWriteKeepsTheValueForTheOutage(t *testing.T) {
	noLeader := answer(503, `{"errors":["there is no leader at the moment: nothing was changed; try again"]}`)
	for name, c := range map[string]struct {
		write   handler
		unknown bool
	}{
		"no leader":    {noLeader, false},
		"no audit":     {refuse(503, "AUDIT_UNAVAILABLE"), false},
		"lost":         {answer(0, ""), true},
		"leader ended": {answer(503, `{"errors":["it is not known whether this was done"]}`), true},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(f *fake) {
				f.gets(1, false)
				f.on(readPath, noLeader)
				f.on(writePath, c.write)
				equal(f, f.putFails().OutcomeUnknown, c.unknown)
				f.gets(1, c.unknown)
			}, WithRetryTime(0))
		})
	}
}

func TestWriteAcceptsKindsOfHarmAndItsRefusalHasTheFindings(t *testing.T) {
	scenario(t, func(f *fake) {
		f.on(writePath, answer(409, `{"errors":["refused"],"findings":[{"kind":"in-use","variable":"A","text":"A is\nread","id":"0a"}]}`))
		data := object{"password": password}
		_, err := f.client.CompareAndPut(f.Context(), "secret/prod/db", data, 1, HarmDrops, HarmBreaks)
		findings := fails(f, err, ErrConflict).Findings
		equal(f, len(findings), 1)
		equal(f, findings[0], Finding{Kind: HarmInUse, ID: "0a", Variable: "A", Text: "A is read"})
		header := f.sent(writePath)[0].Header
		equal(f, header.Get("Keyward-Guard"), "true")
		equal(f, header.Get("Keyward-Force"), "drops,breaks")
		equal(f, header.Get("Keyward-Stated-Version"), "true")

		_, err = f.client.Put(f.Context(), "secret/prod/db", data, "")
		fails(f, err, ErrConfiguration)
	})
}

func TestCodeOfAnErrorCountsBeforeItsWords(t *testing.T) {
	for _, c := range []struct {
		code, cause, message string
		mayHaveActed         bool
	}{
		{"UNAVAILABLE", "NO_LEADER", "other words", false},
		{"UNAVAILABLE", "", "there is no leader", true},
		{"", "", "there is no leader", false},
		{"", "", "cannot write secret/there is no leader", true},
	} {
		header := http.Header{"Keyward-Code": {c.code}, "Keyward-Cause": {c.cause}}
		if err := refusal(503, header, []byte(`{"errors":["`+c.message+`"]}`)); err.mayHaveActed != c.mayHaveActed {
			t.Errorf("%+v: mayHaveActed is %t", c, err.mayHaveActed)
		}
	}
}

func TestWriteIsNotRepeatedAfterASuspensionThatOutlastsItsKey(t *testing.T) {
	scenario(t, func(f *fake) {
		f.on(writePath, func(*http.Request) (int, string) {
			f.wall.Add(int64(10 * time.Minute))
			return 0, ""
		})
		equal(f, f.putFails().OutcomeUnknown, true)
		equal(f, len(f.sent(writePath)), 1)
	})
}

func TestCanaryReportsWithThePurposeOfItsRead(t *testing.T) {
	scenario(t, func(f *fake) {
		var report struct{ Purpose string }
		f.on("rotations/latest/report", func(r *http.Request) (int, string) {
			json.NewDecoder(r.Body).Decode(&report)
			return 200, "{}"
		})
		_, err := f.client.Canary(f.Context(), db, func(context.Context, Secret) error { return nil })
		succeeds(f, err)
		equal(f, report.Purpose, "charge")
	}, WithPurpose("charge"))
}

func TestErrorDoesNotRepeatACredentialThatAProxyQuotes(t *testing.T) {
	const credential = "must-not-show"
	for _, login := range []Login{Token(credential), AppRole("role", credential)} {
		scenario(t, func(f *fake) {
			quoting := answer(502, `{"errors":["no route for `+credential+`"]}`)
			f.on(loginPath, quoting)
			f.on(writePath, quoting)
			text := f.putFails().Error()
			equal(f, strings.Contains(text, "no route for") && !strings.Contains(text, credential), true)
		}, WithLogin(login), WithRetryTime(0))
	}
}
