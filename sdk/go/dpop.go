package keyward

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"sync"
	"sync/atomic"
	"time"
)

// A prover makes DPoP proofs (RFC 9449) with a key that never leaves this client.
type prover struct {
	key   func() (*ecdsa.PrivateKey, error)
	nonce atomic.Pointer[string]
}

func newProver() *prover {
	return &prover{key: sync.OnceValues(func() (*ecdsa.PrivateKey, error) {
		return ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	})}
}

func (p *prover) remember(nonce string) {
	if nonce != "" {
		p.nonce.Store(&nonce)
	}
}

func (p *prover) prove(method, url, token string) (string, error) {
	key, err := p.key()
	if err != nil {
		return "", err
	}
	point, err := key.PublicKey.Bytes() // 4, then x and y
	if err != nil {
		return "", err
	}
	encode := base64.RawURLEncoding.EncodeToString
	jwk := object{"kty": "EC", "crv": "P-256", "x": encode(point[1:33]), "y": encode(point[33:])}
	tokenHash := sha256.Sum256([]byte(token))
	// The server compares iat with its own clock, so an injected clock does not apply.
	claims := object{"jti": randomID(), "htm": method, "htu": url, "iat": time.Now().Unix(), "ath": encode(tokenHash[:])}
	if nonce := p.nonce.Load(); nonce != nil {
		claims["nonce"] = *nonce
	}
	header, _ := json.Marshal(object{"typ": "dpop+jwt", "alg": "ES256", "jwk": jwk})
	payload, _ := json.Marshal(claims)
	signed := encode(header) + "." + encode(payload)

	digest := sha256.Sum256([]byte(signed))
	r, s, err := ecdsa.Sign(rand.Reader, key, digest[:])
	if err != nil {
		return "", err
	}
	var signature [64]byte
	r.FillBytes(signature[:32])
	s.FillBytes(signature[32:])
	return signed + "." + encode(signature[:]), nil
}
