// Posts to each URL with the key in KEY and a trailer, by Go's default client.
package main

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
)

func main() {
	for _, url := range os.Args[1:] {
		request, err := http.NewRequest("POST", url, io.NopCloser(strings.NewReader("sent")))
		if err != nil {
			log.Fatal(err)
		}
		request.Header.Set("Authorization", "Bearer "+os.Getenv("KEY"))
		request.Header.Set("TE", "trailers")
		request.Trailer = http.Header{"X-Sum": {"7"}}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			log.Fatal(err)
		}
		body, err := io.ReadAll(response.Body)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(response.Proto, string(body), response.Trailer)
	}
}
