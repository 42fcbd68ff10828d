package keyward

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"
)

const (
	bodyBytesMax   = 16 << 20
	headerBytesMax = 64 << 10
	connectionsMax = 32
	// idleTimeout is below the server's 30 seconds, so that no request meets a connection that the server is closing.
	idleTimeout = 20 * time.Second
)

// A transport sends single requests. It uses no http.Client, and so follows no redirect.
type transport struct {
	addresses []string
	current   atomic.Int32
	dialer    *dialer
	// Streams and calls with a secret last long. They have their own connections, so that reads never queue behind them.
	short, long http.RoundTripper
}

func newTransport(s *settings) (*transport, *Error) {
	config, err := tlsConfig(s)
	if err != nil {
		return nil, err
	}
	dialer := newDialer(s.timeout)
	pool := func(limit int) http.RoundTripper {
		if s.roundTripper != nil {
			return s.roundTripper
		}
		// With HTTP/1.1 a timeout closes the connection. HTTP/2 would send the next request into the same stalled one.
		var protocols http.Protocols
		protocols.SetHTTP1(true)
		return &http.Transport{
			Protocols:              &protocols,
			DialContext:            dialer.dial,
			TLSClientConfig:        config.Clone(),
			TLSHandshakeTimeout:    s.timeout,
			DisableCompression:     true,
			MaxConnsPerHost:        limit,
			MaxIdleConnsPerHost:    connectionsMax,
			IdleConnTimeout:        idleTimeout,
			MaxResponseHeaderBytes: headerBytesMax,
		}
	}
	t := &transport{addresses: s.addresses, dialer: dialer, short: pool(connectionsMax), long: pool(0)}
	t.current.Store(int32(s.random() * float64(len(s.addresses))))
	return t, nil
}

func tlsConfig(s *settings) (*tls.Config, *Error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: s.serverName}
	pem, source := s.caPEM, "CACERT_BYTES"
	if s.caFile != "" {
		var err *Error
		if pem, err = readFile(s.caFile); err != nil {
			return nil, err
		}
		source = s.caFile
	}
	if pem != "" {
		config.RootCAs = x509.NewCertPool()
		if s.trustsSystem {
			// A container may have no authorities of its own.
			if system, err := x509.SystemCertPool(); err == nil {
				config.RootCAs = system
			}
		}
		if !config.RootCAs.AppendCertsFromPEM([]byte(pem)) {
			return nil, configError("%s holds no PEM certificate", source)
		}
	}
	if s.certFile != "" {
		first, err := tls.LoadX509KeyPair(s.certFile, s.keyFile)
		if err != nil {
			return nil, configError("cannot load the client certificate %s with the key %s: %v", s.certFile, s.keyFile, err)
		}
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if renewed, err := tls.LoadX509KeyPair(s.certFile, s.keyFile); err == nil {
				return &renewed, nil
			}
			return &first, nil // the two files may be in the middle of a replacement
		}
	}
	return config, nil
}

func (t *transport) closeIdle() {
	for _, pool := range []http.RoundTripper{t.short, t.long} {
		if pool, ok := pool.(*http.Transport); ok {
			pool.CloseIdleConnections()
		}
	}
}

// roundTrip returns the response as soon as its headers have arrived.
func (t *transport) roundTrip(req *http.Request, long bool) (*http.Response, *Error) {
	var connected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	req = req.WithContext(httptrace.WithClientTrace(req.Context(), trace))
	// Given GetBody, net/http would repeat a request with an Idempotency-Key without telling us of the first attempt.
	req.GetBody = nil
	pool := t.short
	if long {
		pool = t.long
	}
	response, err := pool.RoundTrip(req)
	if err != nil {
		return nil, t.failure(req, err, connected.Load())
	}
	if response.Close && response.StatusCode == http.StatusServiceUnavailable {
		t.dialer.leave(req.URL.Hostname())
	}
	return response, nil
}

func (t *transport) readBody(req *http.Request, response *http.Response) ([]byte, *Error) {
	defer response.Body.Close()
	var body []byte
	if response.ContentLength <= bodyBytesMax {
		var err error
		if body, err = io.ReadAll(io.LimitReader(response.Body, bodyBytesMax+1)); err != nil {
			return nil, t.failure(req, err, true)
		}
	}
	if max(response.ContentLength, int64(len(body))) > bodyBytesMax {
		return nil, malformed(response.StatusCode, "is larger than 16 MiB")
	}
	return body, nil
}

// failure keeps only causes that are known to be safe: other errors of net/http quote bytes of the response.
func (t *transport) failure(req *http.Request, err error, connected bool) *Error {
	e := &Error{Kind: ErrUnavailable, mayHaveActed: connected}
	var certificate *tls.CertificateVerificationError
	var network *net.OpError
	var reason string
	switch cause := context.Cause(req.Context()); {
	case cause == errTimeout:
		reason = "no complete response within the timeout"
	case cause != nil:
		e.message = "the request was cancelled"
		return e
	case errors.As(err, &certificate):
		e.cause, e.untrusted = certificate, true
		e.Hint = "set KEYWARD_CACERT to the certificate of the server's authority"
		reason = certificate.Error()
	case errors.As(err, &network):
		e.cause, reason = network, network.Error()
	case !connected:
		reason = "the TLS handshake failed"
	default:
		reason = "the connection closed early, or the response is not valid HTTP"
	}
	e.message = req.URL.Host + ": " + reason
	// The fault that broke this connection has probably broken the idle ones too.
	t.closeIdle()
	t.dialer.leave(req.URL.Hostname())
	return e
}

var errTimeout = errors.New("timeout")
