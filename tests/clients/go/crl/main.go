// Checks that list.pem is signed by ca.pem and revokes only revoked.pem, in each directory of its arguments.
package main

import (
	"crypto/x509"
	"encoding/pem"
	"log"
	"os"
	"path/filepath"
)

func main() {
	for _, directory := range os.Args[1:] {
		read := func(name string) []byte {
			block, _ := pem.Decode(must(os.ReadFile(filepath.Join(directory, name))))
			return block.Bytes
		}
		list := must(x509.ParseRevocationList(read("list.pem")))
		if err := list.CheckSignatureFrom(must(x509.ParseCertificate(read("ca.pem")))); err != nil {
			log.Fatal(directory, ": ", err)
		}
		entries, revoked := list.RevokedCertificateEntries, must(x509.ParseCertificate(read("revoked.pem")))
		if len(entries) != 1 || entries[0].SerialNumber.Cmp(revoked.SerialNumber) != 0 {
			log.Fatal(directory, ": wrong entries")
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
