package keyward

import (
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func connect(t testing.TB, server *httptest.Server, options ...Option) *Client {
	t.Cleanup(server.Close)
	client, err := New(append([]Option{variables("KEYWARD_TOKEN", "t", "KEYWARD_ADDR", server.URL), WithRetryTime(0)}, options...)...)
	succeeds(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

func TestBrokenResponsesAreUnavailableAndNotQuoted(t *testing.T) {
	const ok = "HTTP/1.1 200 OK\r\n"
	for _, response := range []string{
		"",
		password + "\r\n\r\n",
		ok + password + "\r\n\r\n",
		ok + "Content-Length: " + password + "\r\n\r\n",
		ok + "Content-Length: 6\r\n\r\n" + password,
		ok + "Content-Length: 100\r\n\r\n" + password,
		ok + "Content-Length: 99999999\r\n\r\n" + password,
		ok + "Transfer-Encoding: chunked\r\n\r\n0\r\n" + password + "\r\n\r\n",
		"HTTP/1.1 403 Forbidden\r\nContent-Length: 6\r\n\r\n" + password,
		"HTTP/1.1 307 Moved\r\nLocation: /" + password + "\r\nContent-Length: 0\r\n\r\n",
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/v1/sys/internal/ui/mounts/secret" {
				equal(t, r.URL.Path, "/v1/auth/token/lookup-self")
				return
			}
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			io.WriteString(conn, response)
			io.Copy(io.Discard, conn)
		}))
		_, err := connect(t, server, WithTimeout(200*time.Millisecond)).Aliases(t.Context(), "secret/db")
		fails(t, err, ErrUnavailable)
		for ; err != nil; err = errors.Unwrap(err) {
			showsNoValue(t, err)
		}
	}
}

func TestLostWriteOnAReusedConnectionIsNotRepeatedUnseen(t *testing.T) {
	var writes atomic.Int32
	client := connect(t, httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/login") {
			io.WriteString(w, `{"auth":{"client_token":"t"}}`)
			return
		}
		if r.Method == http.MethodGet {
			io.WriteString(w, `{"data":{"options":{"version":"2"}}}`)
			return
		}
		writes.Add(1)
		panic(http.ErrAbortHandler)
	})), WithLogin(AppRole("role", "id")))
	_, err := client.Put(t.Context(), "secret/db", object{})
	equal(t, fails(t, err, ErrUnavailable).OutcomeUnknown, true)
	equal(t, writes.Load(), 1)
}

func TestUntrustedCertificateIsNotRetried(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	_, err := connect(t, server, WithRetryTime(time.Hour)).Put(t.Context(), "secret/db", object{})
	equal(t, fails(t, err, ErrUnavailable).OutcomeUnknown, false)
	equal(t, errors.As(err, new(*tls.CertificateVerificationError)), true)
}

func cachingClient(t testing.TB) *Client {
	client := connect(t, httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/"+readPath {
			http.Error(w, `{"errors":[]}`, http.StatusNotFound)
			return
		}
		io.WriteString(w, `{"version":1,"data":{"password":"value"}}`)
	})))
	_, err := client.Get(t.Context(), db)
	succeeds(t, err)
	return client
}

func TestCachedGetAllocatesNothing(t *testing.T) {
	client, ctx, reference := cachingClient(t), t.Context(), strings.Clone(db)
	equal(t, testing.AllocsPerRun(1000, func() {
		secret, _ := client.Get(ctx, reference)
		secret.Reveal()
	}), 0)
}

func BenchmarkCachedGet(b *testing.B) {
	client, ctx := cachingClient(b), b.Context()
	b.ReportAllocs()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if _, err := client.Get(ctx, db); err != nil {
				b.Error(err)
			}
		}
	})
}
