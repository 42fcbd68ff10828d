package keyward

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"strings"
)

const eventBytesMax = 64 << 10

var errEventTooLong = errors.New("an event is too long")

// A serverEvent is one block of a text/event-stream.
type serverEvent struct{ id, name, data string }

// readEvents calls onLine for each line, and then onEvent if the line ends a block. An unfinished block is dropped.
func readEvents(r io.Reader, onLine func(), onEvent func(serverEvent)) error {
	scanner := bufio.NewScanner(r)
	scanner.Buffer(nil, eventBytesMax)
	afterCR := false
	scanner.Split(func(data []byte, _ bool) (int, []byte, error) {
		start := 0
		if afterCR && len(data) > 0 && data[0] == '\n' {
			start = 1
		}
		length := bytes.IndexAny(data[start:], "\r\n")
		if length < 0 {
			return 0, nil, nil
		}
		end := start + length
		afterCR = data[end] == '\r'
		return end + 1, data[start:end], nil
	})

	var event serverEvent
	var data []byte
	for scanner.Scan() {
		onLine()
		line := scanner.Text()
		if line == "" {
			event.data = strings.TrimSuffix(string(data), "\n")
			if event != (serverEvent{}) {
				onEvent(event)
			}
			event, data = serverEvent{}, data[:0]
			continue
		}
		field, text, _ := strings.Cut(strings.TrimPrefix(line, "\ufeff"), ":")
		text = strings.TrimPrefix(text, " ")
		switch field {
		case "id":
			event.id = text
		case "event":
			event.name = text
		case "data":
			if data = append(append(data, text...), '\n'); len(data) > eventBytesMax {
				return errEventTooLong
			}
		}
	}
	if scanner.Err() == bufio.ErrTooLong {
		return errEventTooLong
	}
	return scanner.Err()
}
