package keyward

import (
	"cmp"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
	"unicode"
)

const fileBytesMax = 1 << 20

type settings struct {
	addresses                 []string
	login                     Login
	bindsToken, hasBindsToken bool
	dpopKeyFile               string
	caFile, caPEM, serverName string
	trustsSystem              bool
	certFile, keyFile         string
	namespace, purpose        string
	timeout, retryTime        time.Duration
	hasTimeout                bool
	cacheTTL, maxStale        time.Duration
	failOpen                  bool
	failOpenOnRevocation      bool
	logger                    *slog.Logger
	clock                     Clock

	// Tests replace these.
	env          environment
	random       func() float64
	roundTripper http.RoundTripper
}

func newSettings(options []Option) (*settings, *Error) {
	s := &settings{
		timeout:   5 * time.Second,
		retryTime: 30 * time.Second,
		cacheTTL:  time.Minute,
		maxStale:  365 * 24 * time.Hour,
		failOpen:  true,
		env:       os.Getenv,
		random:    rand.Float64,
	}
	for _, option := range options {
		if option != nil {
			option(s)
		}
	}
	if s.clock == nil {
		s.clock = systemClock()
	}
	if err := s.readEnvironment(); err != nil {
		return nil, err
	}
	if s.logger == nil {
		s.logger = slog.New(slog.DiscardHandler)
	}
	return s, s.check()
}

func (s *settings) readEnvironment() (err *Error) {
	if s.login.method == "" {
		if s.login, err = loginFromEnvironment(s.env); err != nil {
			return err
		}
	}
	if len(s.addresses) == 0 {
		var last storedLogin
		if s.login.stored != nil {
			_, last = s.login.stored.listed(s.login.file)
		}
		list := cmp.Or(s.env.get("ADDR"), strings.Join(last.Addresses, ","), "https://127.0.0.1:8200")
		for address := range strings.SplitSeq(list, ",") {
			if trim(address) != "" {
				s.addresses = append(s.addresses, address)
			}
		}
	}
	if s.caFile == "" && s.caPEM == "" {
		if name, value := s.env.find("TRUST_SYSTEM"); name != "" {
			trusts, err := strconv.ParseBool(value)
			if err != nil {
				return configError("%s must be true or false", name)
			}
			s.trustsSystem = trusts
		}
		if name, value := s.env.find("CACERT", "CACERT_BYTES"); strings.HasSuffix(name, "_BYTES") {
			s.caPEM = value
		} else {
			s.caFile = value
		}
	}
	if name, path := s.env.find("CAPATH"); name != "" && s.caFile == "" && s.caPEM == "" {
		if info, err := os.Stat(path); err == nil && !info.IsDir() {
			s.caFile = path // as in Vault's clients
		} else if s.caPEM = readAuthorities(path); s.caPEM == "" {
			return configError("%s names no folder with a certificate", name)
		}
	}
	if s.certFile == "" && s.keyFile == "" {
		s.certFile, s.keyFile = s.env.get("CLIENT_CERT"), s.env.get("CLIENT_KEY")
	}
	s.serverName = cmp.Or(s.serverName, s.env.get("TLS_SERVER_NAME"))
	s.namespace = cmp.Or(s.namespace, s.env.get("NAMESPACE"))
	s.purpose = cmp.Or(s.purpose, s.env.get("PURPOSE"))
	if name, value := s.env.find("CLIENT_TIMEOUT"); name != "" && !s.hasTimeout {
		if strings.Trim(value, "0123456789.") == "" {
			value += "s"
		}
		timeout, err := time.ParseDuration(value)
		if err != nil {
			return configError("%s must be a duration such as 90, 90s or 5m", name)
		}
		s.timeout = timeout
	}
	if name, file := s.env.find("DPOP_KEY"); name != "" && s.dpopKeyFile == "" {
		// The variable may be meant for another program. If a binding is required, the server refuses.
		if _, err := newProver(file); err == nil {
			s.dpopKeyFile = file
		} else {
			logger := cmp.Or(s.logger, slog.Default())
			logger.Warn(name + " is ignored, because it names no readable file with a P-256 private key")
		}
	}
	if name, value := s.env.find("BIND_TOKEN"); name != "" && !s.hasBindsToken {
		binds, err := strconv.ParseBool(value)
		if err != nil {
			return configError("%s must be true or false", name)
		}
		s.bindsToken = binds
	}
	return nil
}

func (s *settings) check() (err *Error) {
	switch {
	case s.failOpenOnRevocation:
		return configError("failOpenOnExplicitRevocation cannot be true: a revoked value is never served")
	case s.timeout <= 0:
		return configError("the timeout must be positive")
	case min(s.retryTime, s.cacheTTL, s.maxStale) < 0:
		return configError("the retry time, the cache's TTL and the stale time cannot be negative")
	case len(s.addresses) == 0:
		return configError("the list of addresses is empty")
	case !isVisibleASCII(s.namespace):
		return configError("the namespace must consist of visible ASCII characters")
	case (s.certFile == "") != (s.keyFile == ""):
		return configError("a client certificate needs both CLIENT_CERT and CLIENT_KEY")
	case strings.Contains(s.caFile+s.certFile+s.keyFile+s.dpopKeyFile, "-----BEGIN"): // a later error would quote it
		return configError("CACERT, CLIENT_CERT, CLIENT_KEY and DPOP_KEY take the name of a file, not its PEM text")
	}
	for _, d := range []*time.Duration{&s.timeout, &s.retryTime, &s.cacheTTL, &s.maxStale} {
		*d = min(*d, forever)
	}
	for i, address := range s.addresses {
		if s.addresses[i], err = parseAddress(address); err != nil {
			return err
		}
	}
	if s.login.stored != nil {
		s.login.stored.setServer(s)
		if s.caFile == "" && s.caPEM == "" {
			s.caPEM = s.login.stored.authority(s.login.file)
		}
		s.dpopKeyFile = cmp.Or(s.dpopKeyFile, s.login.stored.keyFile())
	}
	if s.dpopKeyFile != "" {
		s.bindsToken = true
	} else if s.bindsToken && s.login.method == methodToken {
		return configError("only a login can bind a token; for one that is bound already, set KEYWARD_DPOP_KEY")
	}
	return s.login.check()
}

// parseAddress does not quote an invalid address, which could include a password.
func parseAddress(address string) (string, *Error) {
	address = trim(address)
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Hostname() == "" || u.User != nil ||
		strings.ContainsAny(address, "?#") {
		return "", configError("an address must have the form https://host:port, without user or query")
	}
	if ip, _ := netip.ParseAddr(u.Hostname()); u.Scheme == "http" && !ip.IsLoopback() &&
		!strings.EqualFold(u.Hostname(), "localhost") {
		return "", configError("http:// would send secrets to %s unencrypted; use https://", u.Host)
	}
	return strings.TrimRight(u.String(), "/"), nil
}

type environment func(name string) string

// find returns the full name and the value of the first variable that is set. The prefix counts before the order.
func (env environment) find(names ...string) (name, value string) {
	for _, prefix := range []string{"KEYWARD_", "BAO_", "VAULT_"} {
		for _, name := range names {
			if value := trim(env(prefix + name)); value != "" {
				return prefix + name, value
			}
		}
	}
	return "", ""
}

func (env environment) get(name string) string {
	_, value := env.find(name)
	return value
}

func trim(text string) string {
	return strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' })
}

func isVisibleASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}

// readAuthorities joins the files of a folder that hold certificates.
func readAuthorities(folder string) string {
	var pem strings.Builder
	entries, _ := os.ReadDir(folder) // the caller reports an empty result
	for _, entry := range entries {
		if text, _ := readFile(filepath.Join(folder, entry.Name())); strings.Contains(text, "BEGIN CERTIFICATE") {
			pem.WriteString(text + "\n")
		}
	}
	return pem.String()
}

func readFile(path string) (string, *Error) {
	var content []byte
	file, err := os.Open(path)
	if err == nil {
		defer file.Close()
		content, err = io.ReadAll(io.LimitReader(file, fileBytesMax+1))
	}
	text := trim(string(content))
	switch {
	case err != nil:
		return "", &Error{Kind: ErrConfiguration, message: err.Error(), cause: err}
	case len(content) > fileBytesMax:
		return "", configError("the file %s is larger than 1 MiB", path)
	case text == "":
		return "", configError("the file %s is empty", path)
	}
	return text, nil
}
