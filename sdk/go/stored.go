package keyward

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"slices"
	"strings"
)

// storedLogins is the list in which the command line keeps each login's addresses, and the server of a client.
type storedLogins struct {
	file      string
	addresses []string
	ca        string
}

type storedLogin struct {
	Addresses []string
	Token     string
	Digest    string `json:"token_sha256"`
	KeyFile   string `json:"dpop_key"`
	Cluster   struct {
		CA     string
		OwnsCA bool `json:"owns_ca"`
	}
}

// listed returns all logins and the last one, or nothing if the token in tokenFile is not listed.
func (l *storedLogins) listed(tokenFile string) (all []storedLogin, last storedLogin) {
	token, _ := readFile(tokenFile)
	if text, err := readFile(l.file); err != nil || json.Unmarshal([]byte(text), &all) != nil {
		return nil, last // a damaged file is reported with the token
	}
	digest := fmt.Sprintf("%x", sha256.Sum256([]byte(token)))
	if i := slices.IndexFunc(all, func(login storedLogin) bool { return login.Digest == digest }); i >= 0 {
		return all, all[i]
	}
	return nil, last
}

// authority returns the private CA that had signed the server's certificate at the login, if there is one.
func (l *storedLogins) authority(tokenFile string) string {
	all, _ := l.listed(tokenFile)
	if i := slices.IndexFunc(all, l.isForServer); i >= 0 {
		return all[i].Cluster.CA
	}
	return ""
}

// setServer takes checked settings.
func (l *storedLogins) setServer(s *settings) {
	// An authority identifies the server only if no other is trusted.
	if !s.trustsSystem {
		l.ca = trim(s.caPEM)
		if s.caFile != "" {
			l.ca, _ = readFile(s.caFile) // the transport reports an error
		}
	}
	for _, address := range s.addresses {
		u, _ := url.Parse(address)
		host := strings.ToLower(u.Hostname())
		if host == "localhost" {
			host = "127.0.0.1"
		}
		port := "443"
		if u.Scheme == "http" {
			port = "80"
			l.ca = ""
		}
		l.addresses = append(l.addresses, u.Scheme+"://"+net.JoinHostPort(host, cmp.Or(u.Port(), port))+u.EscapedPath())
	}
}

// choose returns the token for the server. last is in the token file; unless it is listed, it is for any server.
func (l *storedLogins) choose(last string) (string, *Error) {
	text, err := readFile(l.file)
	if err != nil && errors.Is(err.cause, fs.ErrNotExist) {
		return last, nil
	} else if err != nil {
		return "", err
	}
	var logins []storedLogin
	if json.Unmarshal([]byte(text), &logins) != nil {
		return "", configError("%s is damaged; remove it, and log in again", l.file)
	}
	digest := fmt.Sprintf("%x", sha256.Sum256([]byte(last)))
	if !slices.ContainsFunc(logins, func(login storedLogin) bool { return login.Digest == digest }) {
		return last, nil
	}
	for _, login := range logins {
		if login.Digest == digest {
			login.Token = last
		}
		if login.Token != "" && l.isForServer(login) {
			return login.Token, nil
		}
	}
	return "", configError("the stored login is for another server; run `keyward login` at this address, or set KEYWARD_TOKEN")
}

// keyFile returns the file of the key to which `keyward login -bind` has bound the token for the server.
func (l *storedLogins) keyFile() string {
	var logins []storedLogin
	if text, err := readFile(l.file); err != nil || json.Unmarshal([]byte(text), &logins) != nil {
		return "" // a damaged list is reported with the token
	}
	if i := slices.IndexFunc(logins, l.isForServer); i >= 0 {
		return logins[i].KeyFile
	}
	return ""
}

func (l *storedLogins) isForServer(login storedLogin) bool {
	isNamed := func(address string) bool { return slices.Contains(l.addresses, address) }
	hasCA := login.Cluster.OwnsCA && login.Cluster.CA == l.ca
	return hasCA || slices.ContainsFunc(login.Addresses, isNamed)
}
