// This server answers each request with the database user that served it.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"

	"github.com/lib/pq"
	"keyward.example/keyward"
)

func main() {
	db := open(context.Background(), os.Getenv("LEASE_ROLE"))

	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		var user string
		if err := db.QueryRowContext(r.Context(), "SELECT session_user").Scan(&user); err != nil {
			log.Print(err)
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		fmt.Fprint(w, user)
	})

	address := net.JoinHostPort(cmp.Or(os.Getenv("HOST"), "127.0.0.1"), cmp.Or(os.Getenv("PORT"), "8000"))
	log.Fatal(http.ListenAndServe(address, nil))
}

func open(ctx context.Context, role string) *sql.DB {
	secrets := must(keyward.New())
	url := keyward.DatabaseURL(os.Getenv("DATABASE_URL"))
	if role != "" {
		return must(secrets.Lease(ctx, role)).OpenDB(&pq.Driver{}, url)
	}
	return must(secrets.OpenDB(ctx, "database/static-creds/web", &pq.Driver{}, url))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
